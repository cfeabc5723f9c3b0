"""The application of a live night. Each handler asks the night how its call ends."""

import asyncio
import fcntl
import json
import os
import signal
import threading
import time
from dataclasses import asdict
from pathlib import Path

from celery import Celery

import awa
from awa.contrib.celery import client_for
from tests.incidents.night import Call
from tests.incidents.nights import LIVE_NIGHTS

NAME, RULES, FOLDER = json.loads(os.environ["NIGHT"])
(NIGHT,) = [night for night in LIVE_NIGHTS if night.name == NAME]
if Path(FOLDER).name == "unprotected":
    NIGHT = NIGHT.without_protection()
JOBS = NIGHT.jobs

native = awa.AsyncClient(app="shop")
celery = Celery("shop", broker="awa://")
for rule in RULES:
    native.declare_rule(*rule)


def begin_call(number):
    """Record a call, and return it. The lock makes the services one for all processes."""
    traffic = JOBS[number][1]
    with Path(FOLDER, "calls").open("r+") as records:
        fcntl.flock(records, fcntl.LOCK_EX)
        now_s = time.time() - float(Path(FOLDER, "evening").read_text())
        call = Call(number, traffic.kind, now_s, now_s + traffic.takes_s)
        NIGHT.answer(call, [Call(**json.loads(line)) for line in records])
        records.write(json.dumps(asdict(call)) + "\n")
    if call.result == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    return call


def result_of(call):
    if call.result in ("error", "timeout"):
        raise ConnectionError(call.result)
    return awa.RetryAfter(call.asked_s) if call.result == "later" else None


async def call_async(job: int):
    call = begin_call(job)
    await asyncio.sleep(call.ended_s - call.began_s)
    return result_of(call)


def call_in_thread(job: int):
    call = begin_call(job)
    threading.Event().wait(None if call.result == "timeout" else call.ended_s - call.began_s)
    return result_of(call)


def call_in_celery(task, job):
    call = begin_call(job)
    time.sleep(call.ended_s - call.began_s)
    if call.result != "ok":
        error = None if call.result == "later" else ConnectionError(call.result)
        raise task.retry(exc=error, countdown=call.asked_s)


def define(traffic):
    if NIGHT.handlers == "celery":
        options = {"max_retries": traffic.max_attempts - 1, "default_retry_delay": 3}
        return celery.task(name=traffic.kind, queue=traffic.queue, bind=True, **options)(
            call_in_celery
        )
    handler = call_in_thread if NIGHT.handlers == "thread" else call_async
    return native.task(kind=traffic.kind, queue=traffic.queue, max_attempts=traffic.max_attempts)(
        handler
    )


TASKS = {kind: define(traffic) for kind, traffic in {t.kind: t for t in NIGHT.traffic}.items()}

if NIGHT.handlers == "celery":

    @native.task(kind="send", queue="senders")
    def send(job: int) -> None:
        TASKS[JOBS[job][1].kind].delay(job=job)

    client = client_for(celery, native)
else:

    @native.workflow(kind="send", queue="senders")
    async def send_as_child(job: int) -> None:
        await TASKS[JOBS[job][1].kind].run(job)

    client = native
