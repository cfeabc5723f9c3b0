"""A program that uses most of Awa. Two versions of Awa run it on one schema.

It takes one argument: `use` runs everything once, `use-jobs` leaves out the bulk operations,
`enqueue` only adds jobs, and `work` runs a worker until stdin is closed. The database is in
AWA_DATABASE_URL. It may only use public names that both versions have.
"""

import asyncio
import sys
from datetime import UTC, datetime, timedelta
from typing import Any

import awa
from tests.fixtures.waiting import eventually

WAIT_S = 120.0

settings = awa.Settings.from_env(heartbeat_interval_s=0.1, cancel_grace_s=0.0)
client = awa.AsyncClient(settings=settings)


@client.task(dict, kind="plain")
async def plain(job: awa.Job[Any]) -> None:
    pass


@client.task(dict, kind="report", on_completed=lambda job: awa.Draft({}, kind="plain"))
async def report(job: awa.Job[Any]) -> None:
    job.set_progress(50, "half")
    job.update_metadata({"reported": True})
    await job.flush_progress()
    job.follow_up({}, kind="plain", tags=["follow-up"])


@client.task(dict, kind="again")
async def again(job: awa.Job[Any]) -> Any:
    """Fail once, then snooze once, then complete."""
    if job.attempt == 1:
        return awa.RetryAfter(0.1)
    if "snoozed" not in job.metadata:
        job.update_metadata({"snoozed": True})
        return awa.Snooze(0.1)
    return None


@client.task(dict, kind="fail")
def fail(job: awa.Job[Any]) -> None:
    raise ValueError("no")


@client.task(dict, kind="long")
async def long(job: awa.Job[Any]) -> None:
    await asyncio.sleep(3600)


@client.task(dict, kind="callback")
async def callback(job: awa.Job[Any]) -> Any:
    token = await job.register_callback(timeout_seconds=600)
    job.update_metadata({"callback": str(token.id)})
    return awa.WaitForCallback(token)


client.periodic("nightly", "0 3 * * *", dict, {}, kind="plain")


async def ended(job: awa.Job[Any], state: str) -> awa.Job[Any]:
    """Wait until the job is in this state."""

    async def check() -> awa.Job[Any] | None:
        seen = await client.get_job(job.id)
        return seen if seen.state == state else None

    found: awa.Job[Any] = await eventually(check, invariant=True)
    return found


async def enqueue() -> list[awa.Job[Any]]:
    """Add jobs with every option and in every way. Returns those that complete."""
    options: dict[str, Any] = {
        "kind": "plain",
        "priority": 1,
        "max_attempts": 3,
        "tags": ["a"],
        "metadata": {"m": 1},
        "ordering_key": "o",
    }
    jobs: list[awa.Job[Any]] = [
        await client.insert({"n": 1}, **options),
        await client.insert({}, kind="plain", run_at=datetime.now(UTC) + timedelta(seconds=0.1)),
        *await client.insert_many([{"n": n} for n in range(50)], kind="plain"),
        *await client.insert_many([awa.Draft({}, **options), awa.Draft({}, kind="again")]),
        *await client.insert_many([{}, {}], kind="plain", concurrency_key="k", concurrency_limit=1),
    ]
    async with client.transaction() as tx:
        jobs.append(await tx.insert({}, kind="report"))
    unique: awa.UniqueOpts = {"by_args": True, "on_conflict": "ignore"}
    jobs.append(await client.insert({"u": 1}, kind="plain", run_at=in_a_day(), unique_opts=unique))
    assert (await client.insert({"u": 1}, kind="plain", unique_opts=unique)).id == jobs[-1].id
    await client.insert(
        {"u": 1}, kind="plain", unique_opts={"by_args": True, "on_conflict": "replace"}
    )
    return jobs


def in_a_day() -> datetime:
    """Return a time at which no job of a test runs."""
    return datetime.now(UTC) + timedelta(days=1)


async def work() -> None:
    """Run jobs that fail, are cancelled and wait for callbacks."""
    await client.set_dlq("default", True)
    failing: awa.Job[Any] = await client.insert({}, kind="fail", max_attempts=1)
    cancelled: awa.Job[Any] = await client.insert({}, kind="long")
    external: awa.Job[Any] = await client.insert({}, kind="callback")
    await ended(failing, "failed")
    assert (await client.list_dlq())[0]["id"] == failing.id
    assert (await client.retry_from_dlq(failing.id)).state != "failed"
    await ended(failing, "failed")
    await ended(cancelled, "running")
    await client.cancel(cancelled.id, reason="test")
    await ended(cancelled, "cancelled")
    waiting = await ended(external, "waiting_external")
    await client.complete_external(waiting.metadata["callback"], {"ok": True})
    await ended(external, "completed")


async def changed(operation: dict[str, Any]) -> None:
    """Wait until a batch operation has changed all jobs."""
    seen = await client.wait_batch_operation(operation["id"], timeout=WAIT_S)
    assert (seen["state"], seen["processed"]) == ("completed", 21), seen


async def operate() -> None:
    """Change waiting jobs, one by one and in batches."""
    jobs = await client.insert_many([{}] * 20, kind="plain", queue="idle", tags=["b"])
    later: awa.Job[Any] = await client.insert(
        {}, kind="plain", queue="idle", tags=["b"], run_at=in_a_day()
    )
    await client.pause_queue("idle", paused_by="test")
    await client.resume_queue("idle")
    await client.set_queue_limits("idle", max_running=5)
    assert (await client.set_job_priority(jobs[0].id, 4)).priority == 4
    assert (await client.move_job(jobs[0].id, "idle", 2)).priority == 2
    assert (await client.cancel(jobs[1].id)).state == "cancelled"
    assert (await client.retry(jobs[1].id)).state == "available"
    await changed(await client.set_priority(1, {"tag": "b"}))
    moving = await client.move_queue("other", filter={"tag": "b"})
    await changed(moving)
    undone = await client.undo_batch_operation(moving["id"])
    await changed(undone)
    assert (await client.get_job(later.id)).queue == "idle"
    assert await client.drain_queue("idle") == 21
    assert (await client.list_jobs(tag="b"))[0].state == "cancelled"


async def use_jobs() -> None:
    """Run everything that needs no bulk operation."""
    await client.start([("default", 10)])
    for job in await enqueue():
        await ended(job, "completed")
    await work()
    await ended(await client.trigger_cron_job("nightly"), "completed")
    health = await client.health_check()
    assert health["healthy"], health
    await client.queue_stats()


async def use() -> None:
    """Run everything once."""
    await use_jobs()
    await operate()


async def serve() -> None:
    """Run jobs until stdin is closed."""
    await client.start([("default", 10)])
    print("started", flush=True)
    await asyncio.to_thread(sys.stdin.read)


async def main(action: str) -> None:
    """Run one of the actions."""
    async with client:
        await {"use": use, "use-jobs": use_jobs, "enqueue": enqueue, "work": serve}[action]()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
