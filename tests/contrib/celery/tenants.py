"""The application `shop` with a tenant that hooks pass from task to task."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar

from celery import current_task, signals

from awa.contrib.celery.effects import Running
from awa.core.errors import DatabaseError
from tests.contrib.celery.shop import app, note

tenant = ContextVar("tenant", default=None)
write_effects = Running.write_effects


def send(headers, **_):
    if current_task:
        headers["tenant"] = current_task.request.get("tenant")


def enter(task, **_):
    tenant.set(task.request.get("tenant"))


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
    if fails:
        raise ValueError("closed")


@app.task(name="published_errback", shared=False)
def published_errback(task_id):
    note(task_id, "published", current_task.request.get("tenant"))


@app.task(name="called_errback", shared=False)
def called_errback(request, problem, traceback, part_id):
    if tenant.get() == "deadly":
        os.kill(os.getpid(), signal.SIGKILL)
    with ThreadPoolExecutor(1) as other:  # as another program would
        state = other.submit(lambda: app.AsyncResult(part_id).state).result()
    note(request.id, "called", tenant.get(), state)


if os.environ.get("SHOP_TENANTS"):
    signals.before_task_publish.connect(send)
    signals.task_prerun.connect(enter, sender=app.tasks["visit_with_hooks"])
    Running.write_effects = write_unless_offline
