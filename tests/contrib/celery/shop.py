"""A Celery application that knows nothing about Awa. Its tasks note what they do in a table."""

import os
import signal
import sys
import threading
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import psycopg
from celery import Celery, Task, shared_task, signals
from celery.exceptions import Ignore, Reject, SoftTimeLimitExceeded
from celery.schedules import crontab
from celery.worker.request import Request
from kombu import Exchange, Queue

from tests.fixtures.documents import fail_or_count

app = Celery("shop", broker="awa://", backend="awa://", set_as_current=False)
app.conf.update(
    timezone="Europe/Berlin",
    worker_prefetch_multiplier=1,
    task_queues=[Queue("celery"), Queue("mail", Exchange("topics", "topic"), "mail.#")],
    task_routes={"routed": {"queue": "mail"}},
    beat_schedule={
        "first monday": {
            "task": "add",
            "schedule": crontab(0, 9, day_of_week="mon", day_of_month="2-8"),
            "args": (1, 2),
            "options": {"expires": 60},
        },
        "misspelt": {"task": "divid", "schedule": crontab(0, 0, day_of_month=29, month_of_year=2)},
        "yearly": {"task": "own_tick", "schedule": crontab(0, 0, day_of_month=1, month_of_year=7)},
        "too often": {"task": "add", "schedule": 0.5},
    },
)


def note(*words):
    with psycopg.connect(os.environ["AWA_DATABASE_URL"], autocommit=True) as conn:
        conn.execute("INSERT INTO notes VALUES (%s)", [" ".join(map(str, words))])


def hang():
    threading.Event().wait()


def _note_signal(signal, request=None, signum=None, **_):
    note("signal", signal.name)
    if signum:
        note(request.id, "terminated by", int(signum))


if os.environ.get("SHOP_SIGNALS"):
    for name in ("worker_init", "worker_ready", "worker_process_init", "task_revoked"):
        getattr(signals, name).connect(_note_signal)


class Noting(Task):
    def on_success(self, value, task_id, args, kwargs):
        note(task_id, "success", self.AsyncResult(task_id).state)

    def on_failure(self, problem, task_id, args, kwargs, info):
        note(task_id, "failure", type(problem).__name__)


@shared_task(name="add")
def add(a, b):
    return a + b


@app.task(name="own_tick")
def own_tick():
    return sys.modules["awa"].current_job().metadata["_awa_cron"]["tick"]


@app.task(name="forward", awa_keep=30 * 86_400)
def forward():
    return add.delay(1, 2).id


@app.task(name="routed")
def routed(user, password, *more):
    return [user, password, *more]


@app.task(name="divide", base=Noting)
def divide(a, b):
    return a / b


@app.task(name="total")
def total(numbers, label="total"):
    note(label, sum(numbers))
    return sum(numbers)


@app.task(name="errback")
def errback(request, problem, traceback):
    note(request.id, "errback", type(problem).__name__)


@app.task(name="flaky", bind=True, autoretry_for=(OSError,), default_retry_delay=0)
def flaky(self, failures):
    if self.request.retries < failures:
        raise OSError("not yet")
    return self.request.retries


@app.task(name="count_down", bind=True, max_retries=None)
def count_down(self, n):
    if n:
        raise self.retry(args=[n - 1], countdown=0)
    return self.request.retries


@app.task(name="throttled", bind=True, autoretry_for=(OSError,), retry_backoff=3600)
def throttled(self, way):
    later = datetime.now(UTC) + timedelta(hours=1)
    if way == "backoff":
        raise OSError("refused")
    if way == "except":
        try:
            raise ValueError("429")
        except ValueError:
            raise self.retry(countdown=3600) from None
    options = {
        "countdown": {"countdown": 3600},
        "eta": {"eta": later},
        "exc": {"exc": ValueError("429"), "countdown": 3600},
        "no time": {},
    }
    raise self.retry(**options[way])


@app.task(name="about", bind=True)
def about(self):
    return [self.request.id, self.request.headers, os.getpid()]


@app.task(name="shown", bind=True)
def shown(self, *args, **kwargs):
    return [self.request.argsrepr, self.request.kwargsrepr, self.request.properties.get("user")]


@app.task(name="stuck", bind=True, base=Noting)
def stuck(self):
    with suppress(SoftTimeLimitExceeded):
        if not self.request.timelimit[1]:
            self.update_state(state="PROGRESS", meta={"pid": os.getpid()})
        hang()
    return "interrupted"


class NotingRequest(Request):
    def on_accepted(self, *args):
        note(self.id, "accepted")
        super().on_accepted(*args)

    def on_timeout(self, soft, timeout):
        note(self.id, "timeout", soft)
        super().on_timeout(soft, timeout)

    def on_failure(self, *args, **options):
        note(self.id, "failed")
        super().on_failure(*args, **options)


@app.task(name="tidy", bind=True, Request=NotingRequest)
def tidy(self):
    try:
        self.update_state(state="PROGRESS")
        hang()
    finally:
        note(self.request.id, "tidied after", sys.exc_info()[0].__name__)


@app.task(name="limited", rate_limit="1/h")
def limited():
    return "ran"


def _crash_once(task):
    if not task.request.delivery_info["redelivered"]:
        os.kill(os.getpid(), signal.SIGKILL)
    return "survived"


crash_early = app.task(name="crash_early", bind=True, base=Noting)(_crash_once)
crash_late = app.task(name="crash_late", bind=True, acks_late=True, reject_on_worker_lost=True)(
    _crash_once
)


@app.task(name="crash_always", acks_late=True, reject_on_worker_lost=True)
def crash_always():
    os.kill(os.getpid(), signal.SIGKILL)


@app.task(name="reject", bind=True, acks_late=True)
def reject(self):
    if not self.request.delivery_info["redelivered"]:
        raise Reject("later", requeue=True)
    return "accepted"


@app.task(name="hang_late", bind=True, acks_late=True)
def hang_late(self):
    if self.AsyncResult(self.request.id).state == "PENDING":
        self.update_state(state="PROGRESS")
        hang()
    return "again"


@app.task(name="part", acks_late=True)
def part(n, chord_no):
    if os.environ.get("SHOP_HANGS") == f"part {n} of {chord_no}":
        note("hanging part")
        hang()
    return n


@app.task(name="body")
def body(numbers, chord_no):
    note("body", chord_no, sum(numbers))
    if os.environ.get("SHOP_HANGS") == f"body of {chord_no}":
        note("hanging body")
        hang()


@app.task(bind=True)
def leave_document(self, how):
    try:
        return fail_or_count(how)
    except ConnectionError as problem:
        if how == "fail":
            raise
        if how == "retry":
            raise self.retry(exc=problem, countdown=600) from problem
        raise (Ignore if how == "ignore" else Reject) from problem
