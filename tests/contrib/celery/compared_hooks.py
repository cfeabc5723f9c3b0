"""The application of `compared`, with hooks that raise, retry, notify another program and hang."""

import base64
import json
import logging
import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime

from billiard.pool import TimeoutHandler
from celery import chord, signals
from celery.exceptions import Ignore, Retry

from awa.contrib.celery.internals import interrupts
from tests.contrib.celery import compared
from tests.contrib.celery.compared import FOLDER, Noting, add, app, echo, note, wait_for_note
from tests.fixtures.waiting import until

SUCCEEDING = ("on_success", "task_success", "after_return", "task_postrun")
FAILING = ("errback", "on_failure", "task_failure", "after_return", "task_postrun")
RETRYING = ("on_retry", "task_retry", "task_postrun")


def once_hanging(interrupt):
    """Delay a time limit until its hook has begun, however busy the machine is."""

    def delayed(*args):
        wait_for_note("hanging", "soft")
        interrupt(*args)

    return delayed


TimeoutHandler.on_soft_timeout = once_hanging(compared.interrupt_in_task.__defaults__[0])
interrupts.interrupt = once_hanging(interrupts.interrupt)


def state_for_others(task_id):
    with ThreadPoolExecutor(1) as other:
        return other.submit(lambda: app.AsyncResult(task_id).state).result()


def act(hook, task, task_id, case):
    """Do in a hook what the arguments of its task ask for."""
    if case.get("hook") != hook or task.request.retries:
        return
    note(f"{task_id} 0", hook, "reads", state_for_others(task_id))
    match case["does"]:
        case "raise":
            raise ConnectionError("the chat server is down")
        case "retry":
            task.retry(countdown=0, throw=False)
        case "hang":
            note(f"{task_id} 0", "hanging", case["name"])
            until((FOLDER / case["name"]).exists)
        case "die":
            os.kill(os.getpid(), signal.SIGKILL)


class Acting(Noting):
    def before_start(self, task_id, args, kwargs):
        note(f"{task_id} {self.request.retries}", "started")
        act("before_start", self, task_id, kwargs)

    def on_success(self, value, task_id, args, kwargs):
        act("on_success", self, task_id, kwargs)

    def on_retry(self, problem, task_id, args, kwargs, info):
        act("on_retry", self, task_id, kwargs)

    def on_failure(self, problem, task_id, args, kwargs, info):
        super().on_failure(problem, task_id)
        act("on_failure", self, task_id, kwargs)

    def after_return(self, state, value, task_id, args, kwargs, info):  # noqa: PLR0917
        super().after_return(state, value, task_id)
        act("after_return", self, task_id, kwargs)


def on_signal(signal, sender, **given):
    request = given.get("request") or sender.request
    act(signal.name, sender, request.id, request.kwargs or {})


for name in ("prerun", "success", "retry", "failure", "postrun", "revoked"):
    getattr(signals, f"task_{name}").connect(on_signal)


@app.task(name="acting_errback")
def acting_errback(request, problem, traceback):
    note(f"{request.id} 0", "errback", type(problem).__name__)
    act("errback", acting_errback, request.id, request.kwargs)


@app.task(name="charge", shared=False, base=Acting, bind=True)
def charge(self, ends="succeed", after="task_postrun", **_):
    if self.request.retries:  # on Redis, a late state of the first run would replace the result
        wait_for_note(f"{self.request.id} 0", after)
        return "charged"
    if ends == "retry":
        raise self.retry(countdown=0)
    if ends == "fail":
        raise ValueError("the receipt has no address")
    if ends == "catch retry":
        with suppress(Retry):
            self.retry(countdown=0)
    elif ends != "succeed":
        asked = self.retry(countdown=0, throw=False)
        if ends == "retry and ignore":
            raise Ignore
        if ends == "return retry":
            return asked
    return "charged"


def settled(result, **case):
    """Return the state after the retry that a case causes, if it causes one."""
    if "retry" in f"{case.get('ends')} {case.get('does')}":
        wait_for_note(f"{result.id} 1", "task_postrun")
    until(lambda: app.AsyncResult(result.id).ready())
    return result.id


def tasks():
    hooks = {"succeed": ("task_prerun", "before_start", *SUCCEEDING), "fail": FAILING}
    cases = [
        {"ends": ends, "hook": hook, "does": does}
        for ends, names in (hooks | {"retry": RETRYING}).items()
        for hook in names
        for does in ("notify", "raise")
        if (hook, does) != ("on_retry", "raise")
    ]
    cases += [
        {"ends": "retry", "hook": "on_retry", "does": "raise", "after": "on_failure"},
        {"ends": "fail", "hook": "on_failure", "does": "retry"},
        {"ends": "fail", "hook": "after_return", "does": "retry"},
        {"ends": "succeed", "hook": "on_success", "does": "retry"},
    ]
    quiet = ("retry quietly", "catch retry", "retry and ignore", "return retry")
    cases += [{"ends": ends} for ends in quiet]
    sent = [charge.apply_async(kwargs=case, link_error=acting_errback.s()) for case in cases]
    past = datetime(2020, 1, 1, tzinfo=UTC)
    for does in ("notify", "raise"):
        cases.append({"hook": "task_revoked", "does": does})
        sent.append(charge.apply_async(kwargs=cases[-1], expires=past))
    ended = zip(cases, sent, strict=True)
    return {json.dumps(case): settled(result, **case) for case, result in ended} | hanging()


def hanging():
    """A hook that hangs holds up neither the result of its task, nor the tasks that follow."""
    calls = {
        "chain": lambda call: (call | echo.s()).delay(),
        "chord": lambda call: chord([call, add.s(1, 2)])(echo.s()),
    }
    last = {}
    for name, send in calls.items():
        for ends, hook in (("succeed", "on_success"), ("fail", "on_failure")):
            case = {"ends": ends, "hook": hook, "does": "hang", "name": f"{name} {ends}"}
            last[case["name"]] = settled(send(charge.s(**case)))
            wait_for_note("hanging", case["name"])
            (FOLDER / case["name"]).touch()
    return last


def limits():
    soft = charge.s(hook="on_success", does="hang", name="soft").set(soft_time_limit=0.2)
    interrupted = settled(soft.delay())
    wait_for_note(f"{interrupted} 0", "task_postrun")
    dying = (charge.s(hook="on_success", does="die") | echo.s()).delay()
    return {"soft": interrupted, "next of dead": settled(dying), "dead": settled(dying.parent)}


def inspection():
    """Return what a metrics page reads from the client of the broker."""
    for n in range(3):
        add.apply_async((5, n), queue="idle")

    def call_of(text):
        message = json.loads(text)
        body = json.loads(base64.b64decode(message["body"]))
        return [message["headers"]["task"], message["properties"]["delivery_info"], body]

    with app.connection() as connection:
        client = connection.default_channel.client
        with client.pipeline() as pipeline:
            lengths = pipeline.llen("idle").llen("idle:3").execute()
        return {
            "ends": [call_of(client.lindex("idle", place)) for place in (0, -1)],
            "beyond": [client.lindex("idle", 3), client.lindex("idle", -4), client.lindex("no", 0)],
            "ranges": [
                [*map(call_of, client.lrange("idle", *ends))] for ends in ((0, -1), (-2, 9), (2, 1))
            ],
            "lengths": lengths,
            "keys": repr([client.keys("id*"), [*client.scan_iter(match="i?le")]]),
            "exist": repr([client.exists("idle", "no"), client.type("idle"), client.type("no")]),
        }


def read(task_id):
    result = app.AsyncResult(task_id)
    value = result.result
    return [result.state, type(value).__name__ if isinstance(value, BaseException) else value]


if __name__ == "__main__":
    logging.getLogger("celery").setLevel(logging.ERROR)
    seen = {name: globals()[name]() for name in sys.argv[1:]}
    for name in seen.keys() - {"inspection"}:  # last, because a hook may replace a state
        seen[name] = {case: read(task_id) for case, task_id in seen[name].items()}
    json.dump(seen, sys.stdout)
