"""An application that relies on every guarantee. Its jobs are slow until the fault is over."""

import asyncio
import time
from datetime import timedelta
from uuid import uuid4

from celery import Celery, Task

import awa
from tests.guarantees import log

KEY_LIMIT = 2
QUEUE_LIMIT = 3
ACCOUNTS = 3
RATE_PER_S = 15
QUOTA_PER_S = 400

client = awa.Client(backoff=0)
app = Celery("guarantees", broker="awa://", backend="awa://", set_as_current=False)


def job_seconds():
    return 0.005 if (log.folder() / "hurry").exists() else 0.3


async def work(number, value=None):
    """Record the start and the end of the current job, and return a result that identifies it."""
    job = awa.current_job()
    log.record("start", job, number, value)
    try:
        await asyncio.sleep(job_seconds())
    finally:
        log.record("end", job, number)
    return job.idempotency_key


@client.task(kind="once", queue="once", max_attempts=1)
async def once(number: int) -> str:
    await awa.current_job().flush_progress()
    return await work(number)


@client.task(kind="bare_once", queue="bare", max_attempts=1)
async def bare_once(number: int) -> str:
    """Needs nothing from the database after its claim."""
    return await work(number)


@client.task(kind="ordered", queue="keys", concurrency_key="account-{account}", sequential=True)
async def ordered(number: int, account: int) -> str:
    return await work(number)


@client.task(kind="keyed", queue="keys", concurrency_key="tenant", concurrency_limit=KEY_LIMIT)
async def keyed(number: int) -> str:
    return await work(number)


@client.task(kind="limited", queue="limited")
async def limited(number: int) -> str:
    return await work(number)


@client.task(kind="rated", queue="rated")
async def rated(job: awa.Job, number: int) -> None:
    log.record("start", job, number)


def cost_of(number: int) -> int:
    return QUOTA_PER_S * 3 // 4 if number % 25 == 0 else number % 7


@client.task(kind="weighed", queue="weighed")
async def weighed(job: awa.Job, number: int, tokens: int) -> None:
    log.record("start", job, number)


@client.task(kind="quick", queue="mixed")
async def quick(job: awa.Job, number: int) -> None:
    """Makes workers prefetch the slow jobs that follow it."""
    log.record("start", job, number)


@client.task(kind="slow", queue="mixed")
async def slow(number: int) -> str:
    return await work(number)


@client.task(kind="slow_once", queue="mixed")
async def slow_once(number: int) -> str:
    """Gets `max_attempts=1` from its producer, so workers can't know that before the claim."""
    return await work(number)


@client.task(kind="blocking", queue="paused")
async def blocking(job: awa.Job, number: int) -> None:
    """Keeps its slot until the fault is over."""
    log.record("start", job, number)
    while not (log.folder() / "hurry").exists():  # noqa: ASYNC110
        await asyncio.sleep(0.1)


@client.task(
    kind="unique",
    queue="keys",
    unique_opts={"by_states": [state.value for state in awa.JobState], "on_conflict": "ignore"},
)
async def unique(number: int) -> str:
    return await work(number)


@client.task(kind="tick", queue="keys")
async def tick(job: awa.Job) -> str:
    return await work(0, job.metadata["_awa_cron"])


client.periodic("each second", timedelta(seconds=1), tick.draft())


@client.task(kind="follower", priority=1)
async def follower(number: int) -> str:
    return await work(number)


@client.task(kind="parent", on_failed=lambda job: follower.draft(job.args["number"]))
async def parent(job: awa.Job, number: int) -> str:
    """Has one follow-up, whether it completes or fails."""
    job.follow_up(follower.draft(number))
    result = await work(number)
    if number % 2:
        raise awa.TerminalError("declined")
    return result


@client.task(kind="charge", priority=1)
async def charge(number: int, token: str) -> str:
    return await work(number, token)


async def new_token() -> str:
    return str(uuid4())


async def book(tx: awa.Transaction, number: int) -> None:
    await tx.execute("INSERT INTO bookings VALUES ($1)", number)


@client.workflow(kind="order")
async def order(number: int) -> None:
    token = await awa.step(new_token)
    await awa.step(work, number, token)
    await awa.step(book, number)
    await charge.run(number, token)


@client.task(kind="unwanted", queue="unwanted")
async def unwanted(job: awa.Job, number: int) -> None:
    log.record("start", job, number)


@client.task(kind="flood", queue="flooded")
async def flood(job: awa.Job, number: int) -> None:
    log.record("start", job, number)


@client.task(kind="behind", queue="flooded")
async def behind(job: awa.Job, number: int) -> None:
    log.record("start", job, number)


def work_in_celery(name, number):
    log.record("celery", awa.current_job(), number, name)
    time.sleep(job_seconds())


class WithHook(Task):
    def on_success(self, value, task_id, args, kwargs):
        """A hook makes the task commit its successor before its job ends."""


@app.task(name="first", base=WithHook, shared=False)
def first(number):
    work_in_celery("first", number)
    return number


@app.task(name="second", shared=False)
def second(number):
    work_in_celery("second", number)
