"""An application that is killed in the middle of its work, and continues after an upgrade.

`fill` runs with a release, and `finish` with this version. `enqueue` adds jobs in every way. The
database is in AWA_DATABASE_URL. `fill` and `enqueue` may only use what all releases have.
"""

import asyncio
import os
import sys
from datetime import UTC, datetime, timedelta

import awa
from tests.fixtures.waiting import eventually

WAIT_S = 120.0
BACKLOG = 60
TOMORROW = datetime.now(UTC) + timedelta(days=1)
UNIQUE = {"by_args": ["order"], "by_queue": True, "on_conflict": "ignore"}
METADATA = {"owner": None, "nested": {"empty": None}}

is_filling = sys.argv[1] == "fill"
client = awa.AsyncClient(settings=awa.Settings.from_env(shutdown_timeout_s=0.0))


def follow_up(job):
    return awa.FollowUp({"after": job.kind}, kind="plain", queue="after", priority=1, tags=["f"])


@client.task(dict, kind="plain")
async def plain(job):
    pass


@client.task(dict, kind="fail")
async def fail(job):
    if is_filling:
        raise ValueError("no")


@client.task(dict, kind="later")
async def later(job):
    return awa.RetryAfter(86_400) if is_filling else None


@client.task(dict, kind="long", on_failed=follow_up)
async def long(job):
    if is_filling:
        await asyncio.sleep(3600)


@client.task(dict, kind="callback", on_completed=follow_up)
async def callback(job):
    token = await job.register_callback(timeout_seconds=3600)
    job.update_metadata({"callback": str(token.id)})
    return awa.WaitForCallback(token)


async def states(queue):
    return sorted(
        (job.kind, str(job.state)) for job in await client.list_jobs(queue=queue, limit=200)
    )


async def reaches(queue, *wanted):
    async def is_reached():
        return await states(queue) == sorted(wanted)

    await eventually(is_reached, invariant=True)


async def has_begun(operation):
    return (await client.get_batch_operation(operation["id"]))["processed"]


async def ended(operation):
    found = await client.wait_batch_operation(operation["id"], timeout=WAIT_S)
    assert (found["state"], found["processed"]) == ("completed", BACKLOG + 1), found


async def backlog(queue):
    jobs = [{"n": n} for n in range(BACKLOG)]
    await client.insert_many(jobs, kind="plain", queue=queue, tags=["é"], metadata=METADATA)
    await client.insert({}, kind="plain", queue=queue, run_at=TOMORROW)


async def enqueue():
    await client.insert({}, kind="plain", queue="late")
    await client.insert({"order": 1}, kind="plain", queue="late", unique_opts=UNIQUE)
    for options in ({}, {"concurrency_key": "k"}, {"unique_opts": UNIQUE}):
        jobs = [awa.Draft({"order": 2}, priority=1), awa.Draft({"order": 3}, tags=["a"])]
        await client.insert_many(jobs, kind="plain", queue="late", **options)
    await client.insert_many([{}, {}], kind="plain", queue="late")


async def fill():
    options = {"kind": "plain", "queue": "nightly", "priority": 3, "tags": ["cron"]}
    client.periodic("nightly", "0 3 29 2 *", dict, {"a": None}, metadata=METADATA, **options)
    client.periodic("single", "0 3 29 2 *", dict, {"order": 1}, kind="plain", unique_opts=UNIQUE)
    await client.set_dlq("work", True)
    await client.set_enqueue_shards("half", 2)
    await client.set_queue_limits("keyed", max_running=5, rate_limit=1000)
    await client.pause_queue("keyed", paused_by="ada")
    for kind in ("plain", "later", "long", "callback"):
        await client.insert({}, kind=kind, queue="work")
    for kind in ("fail", "long"):
        await client.insert({}, kind=kind, queue="work", max_attempts=1)
    await client.cancel((await client.insert({}, kind="plain", queue="work")).id, reason="test")
    await client.insert({"order": 7}, kind="plain", queue="keyed", unique_opts=UNIQUE)
    await client.insert_many([{}] * 3, kind="plain", queue="keyed", concurrency_key="customer")
    await backlog("whole")
    await backlog("half")
    await client.start([("work", 10)])
    await client.pause_cron_job("single")
    await reaches(
        "work",
        *[("plain", "completed"), ("plain", "cancelled"), ("later", "retryable")],
        *[("long", "running"), ("long", "running"), ("fail", "failed")],
        ("callback", "waiting_external"),
    )
    await ended(await client.move_queue("moved", filter={"queue": "whole"}))
    half = await client.submit_batch_operation(
        "move_queue", {"queue": "halved"}, {"queue": "half"}, max_rows_per_second=5
    )
    await eventually(lambda: has_begun(half))
    await client.pause_batch_operation(half["id"])
    await client.submit_batch_operation(
        "set_priority", {"priority": 1}, {"queue": "moved"}, not_before=TOMORROW
    )
    os._exit(0)


async def finish():
    _, half, whole = await client.list_batch_operations()
    assert 0 < half["processed"] < half["total_matched"], half
    duplicate = await client.insert({"order": 7}, kind="plain", queue="keyed", unique_opts=UNIQUE)
    assert duplicate.id == min(job.id for job in await client.list_jobs(queue="keyed"))
    job = await client.trigger_cron_job("nightly")
    assert (job.queue, job.priority, job.tags, job.args) == ("nightly", 3, ("cron",), {"a": None})
    assert job.metadata.items() >= METADATA.items()
    await client.trigger_cron_job("single")
    await client.trigger_cron_job("single")
    assert await states("default") == [("plain", "available")]

    (waiting,) = await client.list_jobs(kind="callback")
    await client.complete_external(waiting.metadata["callback"])
    await client.retry_from_dlq((await client.list_dlq())[0]["id"])
    await client.retry((await client.list_jobs(kind="later"))[0].id)
    await client.resume_queue("keyed")
    await client.change_batch_operation(half["id"], max_rows_per_second=None)
    await client.resume_batch_operation(half["id"])
    await client.start([("work", 10), ("keyed", 10)])
    await ended(half)
    for operation, queue in ((whole, "whole"), (half, "half")):
        await ended(await client.undo_batch_operation(operation["id"]))
        await reaches(queue, *[("plain", "available")] * BACKLOG, ("plain", "scheduled"))
    assert all(job.metadata in ({}, METADATA) for job in await client.list_jobs(queue="whole"))
    await reaches("keyed", *[("plain", "completed")] * 4)
    await reaches(
        "work",
        *[(kind, "completed") for kind in ("plain", "later", "long", "fail", "callback")],
        *[("plain", "cancelled"), ("long", "failed")],
    )
    await reaches("after", *[("plain", "available")] * 2)
    found = [(job.args["after"], job.priority, job.tags) for job in await client.list_jobs(tag="f")]
    assert sorted(found) == [("callback", 1, ("f",)), ("long", 1, ("f",))]


async def main():
    async with client:
        await {"fill": fill, "enqueue": enqueue, "finish": finish}[sys.argv[1]]()


if __name__ == "__main__":
    asyncio.run(main())
