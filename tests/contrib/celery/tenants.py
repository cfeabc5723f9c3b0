"""The application `shop` with a tenant that hooks pass from task to task."""

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar

from celery import Task, current_task, signals

import awa
from awa.contrib.celery.effects import Running
from awa.contrib.celery.internals import interrupts
from awa.core.errors import DatabaseError
from tests.contrib.celery.shop import app, note

tenant = ContextVar("tenant", default=None)
write_effects = Running.write_effects
session = set()  # uncommitted writes of this process
leftover = threading.local()  # which no hook resets


def send(headers, **_):
    if current_task:
        headers["tenant"] = current_task.request.get("tenant")


def enter(task, **_):
    tenant.set(task.request.get("tenant"))


def leave(task, task_id, **_):
    session.clear()
    note("ended", task_id, task.name)


def succeed(sender, **_):
    note("succeeded", sender.request.id, sender.name)


class SlowToPublish(Task):
    def apply_async(self, *args, **options):
        hard_s, soft_s = current_task.request.timelimit or (None, None)
        if soft_s:
            signal.raise_signal(signal.SIGUSR1)
        if hard_s:
            interrupts.interrupt(interrupts.TimedOut)
        if tenant.get() == "unknown":
            raise LookupError("no such tenant")
        return super().apply_async(*args, **options)


async def write_unless_offline(attempt, *args, **options):
    if tenant.get() == "offline":
        raise DatabaseError("the server has closed the connection")
    return await write_effects(attempt, *args, **options)


@app.task(name="visit", shared=False, bind=True)
def visit(self, *earlier, fails=False):
    if fails:
        raise ValueError("closed")
    return [*earlier, self.request.get("tenant"), self.request.get("private")]


@app.task(name="visit_with_hooks", shared=False)
def visit_with_hooks(fails=False):
    session.add("half done")
    leftover.value = "stale"
    if fails:
        raise ValueError("closed")


@app.task(name="slow_body", shared=False, base=SlowToPublish)
def slow_body():
    return current_task.request.get("tenant")


@app.task(name="inspecting_errback", shared=False)
def inspecting_errback(request, problem, traceback):
    timers = [thread for thread in threading.enumerate() if isinstance(thread, threading.Timer)]
    limits = [timer.interval for timer in timers if not timer.finished.is_set()]
    note(request.id, tenant.get(), *session, *vars(leftover).values(), *limits)


@app.task(name="published_errback", shared=False)
def published_errback(task_id):
    note(task_id, "published", current_task.request.get("tenant"))


@app.task(name="called_errback", shared=False)
def called_errback(request, problem, traceback, part_id):
    if tenant.get() == "deadly" and awa.current_job().attempt == 1:
        os.kill(os.getpid(), signal.SIGKILL)
    with ThreadPoolExecutor(1) as other:  # as another program would
        state = other.submit(lambda: app.AsyncResult(part_id).state).result()
    note(request.id, "called", tenant.get(), state)


if os.environ.get("SHOP_TENANTS"):
    signals.before_task_publish.connect(send)
    signals.task_success.connect(succeed, sender=app.tasks["visit_with_hooks"])
    for name in ("visit_with_hooks", "celery.chord_unlock"):
        signals.task_prerun.connect(enter, sender=app.tasks[name])
        signals.task_postrun.connect(leave, sender=app.tasks[name])
    Running.write_effects = write_unless_offline
