"""Fill a database with `unfinished_work.py`. Only release 2.0 can run this program.

It takes the steps of the leader one by one, so that each operation stops at an exact point. The
table `originals` has the jobs of the operations as they were enqueued.
"""

import asyncio
from datetime import UTC, datetime, timedelta
from functools import partial
from uuid import uuid4

import awa
from awa.batch.running import step_sizes
from awa.batch.running.runner import Runner
from awa.core.engine.maintaining.leases import LeaseGuard
from awa.testing import drain
from tests.upgrades import unfinished_work as work

FEW_ROWS = 2
ALL_ROWS = 1000
STEPS_MAX = 20
TOMORROW = datetime.now(UTC) + timedelta(days=1)
# A scan stops inside its phase. No job here is late, so it stops at the start of that phase.
STAGE = """
    SELECT CASE WHEN approval ->> 'state' = 'requested' THEN 'requested'
                WHEN processed > 0 THEN state
                WHEN state = 'scanning' AND (cursor ?| '{id,seq}' OR cursor ->> 'phase' = 'late')
                THEN 'scanning-' || (cursor ->> 'phase') END
      FROM awa.batch_operations WHERE id = %s"""


async def leave_workflows(client):
    flow, follow = work.define_workflows(client, [], is_new=False)

    async def start(key, name, *, has_child=False):
        await flow.options(sequential=key == "sequential").enqueue(key, name, has_child)

    await start("failed", "first", has_child=True)
    await drain(client)
    for key in ("signal", "child", "sequential", "cancelled"):
        await start(key, "first", has_child=key != "signal")
    await drain(client, "default")
    await client.submit_batch_operation("cancel", {}, "kind:flow arg:key=cancelled")
    await drain(client, "default")
    for key in work.KEYS:
        await start(key, "second")
        await follow.options(sequential=key == "sequential").enqueue(key, "old task")
    await drain(client, "default")


async def leave_unique_jobs(client):
    tasks, sweep = work.define_unique_tasks(client, is_new=False)
    await sweep.enqueue()
    for name in ("acme", "globex"):
        work.tenant.set(name)
        for task in tasks:
            await task.enqueue(7)


def backlog(case):
    """Return three scheduled and five available jobs. One is unique, and one awaits its key."""
    options = [{"run_at": TOMORROW}] * 3 + [{"concurrency_key": case}] * 2 + [{}, {"priority": 3}]
    return [
        awa.Draft({"case": case, "n": n}, kind="plain", queue=case, tags=["backlog"], **own)
        for n, own in enumerate([*options, {"unique_opts": work.UNIQUE}])
    ]


async def stage_of(client, operation):
    async with client.connection() as conn:
        return (await (await conn.execute(STAGE, [operation["id"]])).fetchone())[0]


async def advance(client, operation, stage):
    """Take steps until the operation is at this stage."""
    rows = ALL_ROWS if stage == "completed" else FEW_ROWS
    stops_in_scan = stage.startswith("scanning")
    step_sizes.PAGE_START_ROWS = FEW_ROWS if stops_in_scan else ALL_ROWS
    step_sizes.PAGE_AIM = 0 if stops_in_scan else 1000  # with no time, a step reads one page
    for _ in range(STEPS_MAX):
        if await stage_of(client, operation) == stage:
            return
        guard = LeaseGuard(uuid4(), None)
        await Runner(client.pool, guard, client.settings, rows, only=operation["id"]).step()
    raise AssertionError(f"{operation['op_kind']} didn't reach the stage {stage}")


async def leave_operations(client):
    work.tenant.set("acme")
    await client.insert_many([job for case in work.CASES for job in backlog(case)])
    async with client.connection() as conn:
        await conn.execute("CREATE TABLE originals AS SELECT * FROM awa.jobs WHERE kind = 'plain'")
    for case, (kind, stage) in work.CASES.items():
        request = (kind, work.SPECS[kind], {"queue": case})
        submit = partial(client.submit_batch_operation, *request)
        if stage == "scanning-window":
            preview = await client.preview_batch_operation(*request)
            submit = partial(submit, plan_token=preview["plan_token"])
        elif stage.startswith("undo-"):
            operation = await submit()
            await advance(client, operation, "completed")
            submit = partial(client.undo_batch_operation, operation["id"])
        await client.set_approval_policy(kinds=[kind] if stage.endswith("requested") else [])
        await advance(client, await submit(reason=case), stage.removeprefix("undo-"))
        await client.set_approval_policy()


async def main():
    async with awa.AsyncClient() as client:
        await leave_workflows(client)
        await leave_unique_jobs(client)
        await leave_operations(client)


if __name__ == "__main__":
    asyncio.run(main())
