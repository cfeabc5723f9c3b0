"""An application that notes its calls and signals, and scenarios that work with any broker.

COMPARED has its settings as JSON. `python -m tests.contrib.celery.compared` runs the scenarios
against a running worker, and prints what the caller saw.
"""

import json
import logging
import os
import signal
import sys
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial
from pathlib import Path
from uuid import UUID
from zoneinfo import ZoneInfo

from billiard.pool import TimeoutHandler
from celery import Celery, Task, bootsteps, chord, group, signals
from celery.exceptions import Ignore, Reject, SoftTimeLimitExceeded, TimeLimitExceeded
from kombu import Exchange, Queue
from kombu.serialization import register
from kombu.utils import json as kombu_json

from tests.fixtures.waiting import until

WAIT_S = 120
FOLDER = Path(os.environ["COMPARED_FOLDER"])
REQUEST = ("args", "kwargs", "argsrepr", "kwargsrepr", "retries", "group_index", "shadow")

register("own", kombu_json.dumps, kombu_json.loads, "application/x-own", "utf-8")
app = Celery("compared")
app.conf.update(
    result_extended=True,
    task_track_started=True,
    worker_proc_alive_timeout=WAIT_S,
    task_queues=[
        Queue("celery"),
        Queue("mail", Exchange("topics", "topic"), "mail.#"),
        Queue("idle"),
    ],
    task_routes={"routed": {"queue": "mail"}},
    **json.loads(os.environ["COMPARED"]),
)
set_up = []


def note(stream, *facts):
    """Add a line to the journal. Only lines of the same stream have an order."""
    with (FOLDER / "journal").open("a") as file:
        file.write(json.dumps([stream, *facts], default=repr) + "\n")


def wait_for_note(*facts):
    """Wait until a line of the journal has these parts in a row."""
    until(lambda: json.dumps(facts)[1:-1] in (FOLDER / "journal").read_text())


def interrupt_in_task(handler, job, interrupt=TimeoutHandler.on_soft_timeout):
    """Celery's time limits begin before the task's function does."""
    wait_for_note("begun", "never")
    interrupt(handler, job)


def kill_after_clean_up(handler, process, kill=TimeoutHandler._trywaitkill):
    """Celery's pool leaves a task only 0.1 s between SIGTERM and SIGKILL."""
    wait_for_note("begun", "not ever")
    process.terminate()
    wait_for_note("task_postrun", "cut_off")
    kill(handler, process)


TimeoutHandler.on_soft_timeout = interrupt_in_task
TimeoutHandler._trywaitkill = kill_after_clean_up


def stream_of(request):
    return f"{request.id} {request.retries}"


def on_worker_signal(signal, **_):
    set_up.append(signal.name)
    note("worker", signal.name)


def on_task_signal(signal, sender, **given):
    request = given.get("request") or sender.request
    facts = {name: given[name] for name in ("state", "result", "expired") if name in given}
    stream = f"{given.get('task_id') or request.id} {request.retries}"
    if sender.name == "celery.accumulate":  # has the id of the replaced task, which may still run
        stream += " replacement"
    if isinstance(given.get("exception"), TimeLimitExceeded):
        return  # Celery 5.7 sends task_failure twice for it, and earlier versions not at all
    note(stream, signal.name, sender.name, facts, type(given.get("exception")).__name__)


for name in ("celeryd_init", "worker_init", "celeryd_after_setup", "worker_ready"):
    getattr(signals, name).connect(on_worker_signal)
for name in ("worker_shutting_down", "worker_shutdown"):
    getattr(signals, name).connect(on_worker_signal)
for name in ("prerun", "postrun", "success", "failure", "retry", "revoked"):
    getattr(signals, f"task_{name}").connect(on_task_signal)


@signals.worker_process_init.connect
def on_process(**_):
    set_up.append("worker_process_init")


@signals.before_task_publish.connect
def on_publish(sender, headers, routing_key, **_):
    note(f"publish {headers['id']}", sender, headers["retries"], routing_key)


class Step(bootsteps.StartStopStep):
    requires = ("celery.worker.components:Timer",)

    def __init__(self, worker, **options):
        set_up.append("step")

    def start(self, worker):
        note("step", "start", hasattr(worker.timer, "call_repeatedly"))

    def stop(self, worker):
        note("step", "stop")


app.steps["worker"].add(Step)


class Noting(Task):
    def before_start(self, *_):
        request = self.request
        facts = {name: repr(getattr(request, name, None)) for name in REQUEST}
        facts["headers"] = (request.headers or {}).get("tenant")
        facts["property"] = repr(request.properties.get("own"))
        facts |= {name: bool(getattr(request, name)) for name in ("parent_id", "group", "eta")}
        note(stream_of(request), "call", self.name, facts, request.delivery_info["routing_key"])

    def on_failure(self, problem, task_id, *_):
        note(f"{task_id} {self.request.retries}", "on_failure", type(problem).__name__)

    def after_return(self, state, value, task_id, *_):
        note(f"{task_id} {self.request.retries}", "after_return", state)


def task(function=None, **options):
    if function is None:
        return partial(task, **options)
    return app.task(function, name=function.__name__, base=Noting, **options)


@task
def echo(*args, **kwargs):
    return [args, kwargs]


@task
def add(a, b):
    return a + b


@task
def divide(a, b):
    return a / b


@task
def routed():
    return "routed"


@task
def errback(request, problem, traceback):
    note(f"errback {request.id}", type(problem).__name__)


@task
def inherited():
    return [name for name in set_up if name != "worker_ready"]


@task(bind=True, autoretry_for=(OSError,), max_retries=2, default_retry_delay=0)
def flaky(self, failures):
    if self.request.retries:  # on Redis, a late RETRY of the previous run would replace the result
        wait_for_note(f"{self.request.id} {self.request.retries - 1}", "task_postrun")
    if self.request.retries < failures:
        raise OSError("not yet")
    return self.request.retries


@task(bind=True)
def retry_later(self):
    raise self.retry(eta=in_an_hour(None))


@task(bind=True)
def replaced(self):
    return self.replace(group(add.s(1, 2), add.s(3, 4)))


@task(bind=True)
def ignored(self):
    self.update_state(state="SUCCESS", meta="by hand")
    raise Ignore


@task(bind=True, acks_late=True)
def rejected_once(self):
    if not (marker := FOLDER / "rejected").exists():
        marker.touch()
        raise Reject("later", requeue=True)
    return "accepted"


@task
def blocked(name):
    try:
        note(f"blocked {name}", "begun", name)
        until((FOLDER / name).exists)
    except SoftTimeLimitExceeded:
        return "interrupted"
    finally:
        note(f"blocked {name}", "finally", name)
    return "released"


@app.task(name="cut_off", time_limit=1)
def cut_off():
    blocked.run("not ever")


@task
def crash():
    os.kill(os.getpid(), signal.SIGKILL)


def in_an_hour(zone):
    return (datetime.now(UTC) + timedelta(hours=1)).astimezone(zone or UTC).replace(tzinfo=zone)


def outcome(result):
    """Return what a caller can read about a task that has ended."""
    until(result.ready)
    value = result.result
    shown = type(value).__name__ if isinstance(value, BaseException) else repr(value)
    zone = result.date_done and result.date_done.utcoffset()
    return [result.state, shown, result.name, result.retries, result.queue, repr(zone)]


def tasks():
    typed = [
        Decimal("1.10"),
        UUID(int=7),
        datetime(2026, 1, 1, tzinfo=UTC),
        "é\0",
        {"b": 1, "a": 2},
    ]
    past = datetime.now(UTC).replace(tzinfo=None) - timedelta(minutes=1)
    sent = {
        "tuple": echo.delay(1, "two", three=[3]),
        "list": echo.apply_async(
            [1], shadow="other", headers={"tenant": 7}, own=[UUID(int=1), 0.5]
        ),
        "typed": echo.apply_async(typed, argsrepr="<hidden>"),
        "failure": divide.apply_async((1, 0), link_error=errback.s()),
        "routed": routed.delay(),
        "inherited": inherited.delay(),
        "retried": flaky.delay(1),
        "exhausted": flaky.delay(9),
        "ignored": ignored.delay(),
        "rejected": rejected_once.delay(),
        "countdown": add.apply_async((1, 2), countdown=0.2),
        "naive eta": add.apply_async((1, 3), eta=past),
        "expired": add.apply_async((1, 4), expires=past),
        "not expired": add.apply_async((1, 5), expires=in_an_hour(None)),
        "chain": (add.s(1, 6) | add.s(7)).delay(),
        "chord": chord([add.s(1, n) for n in range(8, 11)])(echo.s()),
        "nested": (add.s(2, 2) | group(add.s(1), add.s(2) | add.s(3)) | echo.s()).delay(),
        "failed chord": chord([add.s(3, 3), divide.s(3, 0)])(echo.s()),
        "replaced": replaced.delay(),
    }
    return {name: outcome(result) for name, result in sent.items()}


def limits():
    sent = {
        "soft": blocked.apply_async(["never"], soft_time_limit=0.5),
        "hard": cut_off.delay(),
        "crash": crash.delay(),
    }
    return {name: outcome(result)[:2] for name, result in sent.items()}


def inspection():
    """Return what monitoring sees of a running task, of scheduled ones, and of a backlog."""
    inspect = app.control.inspect(limit=1, timeout=WAIT_S)

    def reply(method, *args):
        return next(iter(getattr(inspect, method)(*args).values()))

    running, retried = blocked.delay("go"), retry_later.delay()
    for zone in (None, ZoneInfo("Asia/Tokyo")):
        add.apply_async((4, 4), eta=in_an_hour(zone))
    for n in range(3):
        add.apply_async((5, n), queue="idle")
    until(lambda: (running.state, retried.state) == ("STARTED", "RETRY"))
    until(lambda: len(reply("scheduled")) == 3)
    until(lambda: [one["id"] for one in reply("active")] == [running.id])
    fields = ("name", "type", "args", "kwargs", "hostname", "acknowledged")
    etas = [datetime.fromisoformat(one["eta"]) - datetime.now(UTC) for one in reply("scheduled")]
    with app.connection() as connection:
        channel = connection.default_channel
        lengths = [channel.queue_declare("idle", passive=True)[1], channel.client.llen("idle")]
    seen = {
        "ping": inspect.ping(),
        "active": [[repr(one[name]) for name in fields] for one in reply("active")],
        "keys": sorted(reply("active")[0]),
        "reserved": reply("reserved"),
        "query": reply("query_task", running.id)[running.id][0],
        "hours": [round(eta / timedelta(hours=1), 1) for eta in etas],
        "queues": sorted([q["name"], q["exchange"]["name"]] for q in reply("active_queues")),
        "registered": reply("registered"),
        "concurrency": reply("stats")["pool"]["max-concurrency"],
        "lengths": lengths,
    }
    (FOLDER / "go").touch()
    return seen | {"released": outcome(running)}


if __name__ == "__main__":
    logging.getLogger("celery").setLevel(logging.ERROR)
    json.dump({name: globals()[name]() for name in sys.argv[1:]}, sys.stdout)
