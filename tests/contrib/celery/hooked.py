"""The application `shop` with hooks that hang or kill their process, and a second backend."""

import asyncio
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from celery import Task, signals
from celery.exceptions import Ignore, Reject, Retry

from tests.contrib.celery.shop import app, hang, note

if backend := os.environ.get("SHOP_BACKEND"):
    app.conf.result_backend = backend


class Misbehaving(Task):
    def act(self, hook, task_id, kwargs):
        if kwargs.get("hook") != hook or self.request.retries:
            return
        note(task_id, hook)
        match kwargs["does"]:
            case "raise":
                raise ConnectionError("the chat server is down")
            case "cancel":
                raise asyncio.CancelledError
            case "hang":
                hang()
            case "die":
                os.kill(os.getpid(), signal.SIGKILL)
            case "requeue" if not self.request.delivery_info["redelivered"]:
                raise Reject("later", requeue=True)

    def on_success(self, value, task_id, args, kwargs):
        self.act("on_success", task_id, kwargs)

    def on_retry(self, problem, task_id, args, kwargs, info):
        self.act("on_retry", task_id, kwargs)

    def on_failure(self, problem, task_id, args, kwargs, info):
        self.act("on_failure", task_id, kwargs)


def _charge(self, ends="succeed", **_):
    note(self.request.id, "charged")
    if ends == "hang":
        hang()
    if ends == "fail":
        raise ValueError("the receipt has no address")
    if ends == "retry" and not self.request.retries:
        raise self.retry(countdown=0.01)
    return [1]


charge = app.task(name="charge", shared=False, base=Misbehaving, bind=True)(_charge)
charge_late = app.task(
    name="charge_late", shared=False, base=Misbehaving, bind=True, acks_late=True
)(_charge)


@app.task(name="retry_quietly", bind=True)
def retry_quietly(self, way):
    down = ConnectionError("the server is down")
    if way == "caught":
        with suppress(Retry):
            self.retry(exc=down, countdown=600)
        return None
    asked = self.retry(exc=down, countdown=600, throw=False)
    if way == "ignored":
        raise Ignore
    return asked if way == "returned" else None


@app.task(name="hang_until_postrun", shared=False)
def hang_until_postrun():
    hang()


@signals.task_postrun.connect(sender=hang_until_postrun)
def _read_state(task_id, **_):
    with ThreadPoolExecutor(1) as other:  # as another program would
        note(task_id, "reads", other.submit(lambda: app.AsyncResult(task_id).state).result())
