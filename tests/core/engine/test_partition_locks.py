"""Calls in the application's transaction leave the partitions of closed slots unlocked.

Otherwise short transactions that overlap would keep the leader from ever truncating a slot. Each
call is repeated, because PostgreSQL switches to a plan for all partitions at the sixth.
"""

import asyncio
import inspect
import json
import random
import re
from contextlib import nullcontext, suppress
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest

import awa
from awa.apps.maintenance.maintenance import maintenance_tasks
from awa.bridge import insert_job, insert_many_jobs
from awa.monitoring.diagnosing import diagnosis
from tests.fixtures.engine import LOCKED_SLOTS, World
from tests.fixtures.waiting import eventually

pytestmark = pytest.mark.lanes

CALLS = 8
SQL_CALLS = [
    "awa.enqueue('k')",
    "awa.enqueue('k', run_at => now() + interval '1 hour')",
    "awa.enqueue('k', queue => gen_random_uuid()::text, ordering_key => 'o')",
    "awa.enqueue('k', concurrency_key => 'c', concurrency_limit => 1)",
    """awa.enqueue('k', unique_opts => '{"on_conflict": "ignore"}')""",
    """awa.enqueue('k', unique_opts => '{"on_conflict": "replace"}')""",
    """awa.enqueue_many('{"{}"}', '[{"kind": "k", "unique_opts": {}}]')""",
    """awa.enqueue_alike('{"{}"}', jsonb_populate_record(awa.default_options(), '{"kind": "k"}'))""",
    "awa.unique_holder('k', '{}', 'default', '{}')",
    "awa.find_job(1)",
    "awa.result_of(1)",
    "awa.signal(1, 'go')",
    "awa.signal(1, 'go', idempotency_key => 'once')",
    "awa.resolve_callback(gen_random_uuid(), 'complete')",
    """awa.submit_batch_operation('cancel', '{"queue": "default"}', '{}')""",
    """awa.submit_batch_operation('cancel', '{"ids": [1]}', '{}', hold_jobs => true)""",
    "awa.approval_policy()",
    """awa.end_rule(awa.create_rule('hold', '{}', '{"queue": "default"}'), 10)""",
    """awa.confirm_rule(awa.create_rule('limit', '{"max_running": 1}', '{"kind": "k"}'), 0)""",
]
ANSWERS = [
    "awa.approve_batch_operation(%s, 'fine', 1, 'ada')",
    "awa.reject_batch_operation(%s, 'no')",
]
TASKS = {
    "plain": {},
    "keyed": {"concurrency_key": "key-{n}", "concurrency_limit": 1},
    "sequential": {"concurrency_key": "key-{n}", "sequential": True},
    "unique": {"unique_opts": {}},
    "ignored": {"unique_opts": {"on_conflict": "ignore"}},
    "replaced": {"unique_opts": {"on_conflict": "replace"}},
    "debounced": {"debounce": awa.Debounce(key="key-{n}", seconds=600)},
}


async def locked_slots(world: World) -> list[int]:
    """Return the slots, except the current one, in which this session has locked a table."""
    return (await world.fetch(LOCKED_SLOTS))[0]


async def close_slot(world: World) -> None:
    await world.enqueue(queue="filler")
    assert await world.rotate() == "rotated"


def test_every_documented_function_for_applications_is_tried():
    page = (Path(__file__).parents[3] / "docs/reference/sql.md").read_text()
    function = re.compile(r"awa\.(\w+)\(")
    documented = set(function.findall(page.partition("## Administration")[0]))
    assert documented == set(function.findall(" ".join(SQL_CALLS + ANSWERS)))


@pytest.mark.parametrize("call", SQL_CALLS)
async def test_sql_function_locks_no_closed_slot(world, call):
    assert await world.enqueue() == [1]
    await world.claim()
    await close_slot(world)
    async with world.rolled_back():
        for _ in range(CALLS):
            await world.conn.execute(f"SELECT * FROM {call}")
        assert await locked_slots(world) == []


@pytest.mark.parametrize("answer", ANSWERS)
async def test_answer_to_a_request_for_approval_locks_no_closed_slot(world, answer):
    await close_slot(world)
    await world.conn.execute("INSERT INTO awa.approval_policies (kinds) VALUES ('{cancel}')")
    (operation,) = await world.fetch(
        """SELECT awa.submit_batch_operation('cancel', '{"queue": "filler"}', '{}')"""
    )
    async with world.rolled_back():
        await world.fetch(f"SELECT {answer}", operation)
        assert await locked_slots(world) == []


@pytest.mark.parametrize("state", ["scheduled", "available", "running", "retried", "completed"])
@pytest.mark.parametrize("name", TASKS)
async def test_enqueue_locks_a_closed_slot_only_for_a_waiting_job_in_it(world, client, name, state):
    @client.task(**TASKS[name])
    async def sync(n: int) -> None: ...

    await (sync if name in ("debounced", "sequential") else sync.options(delay=600)).enqueue(1)
    if state != "scheduled":
        await world.promote(await world.now(later_s=3600))
    if state not in ("scheduled", "available"):
        (claimed,) = await world.claim()
    if state in ("retried", "completed"):
        await world.finish([claimed], state, delay_s=600.0)
    await close_slot(world)

    joined = sync.options(connection=world.conn)
    async with world.rolled_back():
        for _ in range(CALLS):
            with suppress(awa.UniqueConflict):
                await joined.enqueue(1)
            with suppress(awa.UniqueConflict):
                await joined.enqueue_many([sync.draft(1), sync.draft(2)])
            with suppress(awa.UniqueConflict):
                await insert_job(world.conn, sync.draft(1))
            with suppress(awa.UniqueConflict):
                await insert_many_jobs(world.conn, [sync.draft(1), sync.draft(3)])
        locks = state == "available" and name in ("ignored", "replaced", "debounced")
        assert await locked_slots(world) == ([0] if locks else [])


@pytest.mark.parametrize("resolution", ["complete", "fail", "retry", "resume", "heartbeat"])
@pytest.mark.parametrize("is_waiting", [True, False])
async def test_response_to_a_callback_locks_no_closed_slot(world, resolution, is_waiting):
    await world.enqueue()
    (job,) = await world.claim()
    callback = await world.register(job)
    if is_waiting:
        await world.wait(job, callback)
    await close_slot(world)
    async with world.rolled_back():
        for _ in range(CALLS):
            await world.fetch("SELECT awa.resolve_callback(%s, %s)", callback, resolution)
        assert await locked_slots(world) == []


@pytest.mark.parametrize("is_ending", [False, True])
async def test_signal_locks_no_closed_slot(world, client, is_ending):
    await world.enqueue()
    (job,) = await world.claim()
    if is_ending:
        await world.conn.execute(
            "SELECT awa.look_for_signals(%s, %s, '{go}', '{}', 0)", [job.job_id, job.lane_seq]
        )
    await close_slot(world)
    async with world.rolled_back():
        for _ in range(CALLS):
            with pytest.raises(awa.Conflict) if is_ending else nullcontext():
                await client.signal(job.job_id, "go", connection=world.conn)
        assert await locked_slots(world) == []


async def test_change_of_a_schedule_locks_no_closed_slot(world, client):
    await client.set_cron_job("report", "@daily", {}, kind="k")
    await client.trigger_cron_job("report")
    await close_slot(world)
    async with world.rolled_back():
        for hours in range(1, CALLS):
            every = timedelta(hours=hours)
            await client.set_cron_job("report", every, {}, kind="k", connection=world.conn)
        await client.remove_cron_job("report", connection=world.conn)
        assert await locked_slots(world) == []


@pytest.mark.parametrize("state", ["scheduled", "retried", "available", "completed"])
@pytest.mark.parametrize("name", ["plain", "keyed", "sequential", "unique"])
async def test_cancellation_locks_a_closed_slot_only_for_a_job_in_it(world, client, name, state):
    @client.task(**TASKS[name])
    async def sync(n: int) -> None: ...

    later = sync.options(delay=600) if state == "scheduled" and name != "sequential" else sync
    jobs = [await later.enqueue(n) for n in range(CALLS)]
    if state in ("retried", "completed"):
        await world.finish(await world.claim(), state, delay_s=600.0)
    await close_slot(world)
    async with world.rolled_back():
        for job in jobs:
            with pytest.raises(awa.Conflict) if state == "completed" else nullcontext():
                await client.cancel(job, connection=world.conn)
        is_in_lane = later is sync and state in ("scheduled", "available")
        assert await locked_slots(world) == ([0] if is_in_lane else [])


async def test_cancellation_by_key_and_its_repetition_lock_no_closed_slot(world, client):
    @client.task(unique_opts={})
    async def sync(n: int) -> None: ...

    jobs = [await sync.options(delay=600).enqueue(n) for n in range(CALLS)]
    await world.cancel([job.id for job in jobs[::2]])
    await close_slot(world)
    async with world.rolled_back():
        for n, job in enumerate(jobs):
            with nullcontext() if n % 2 else pytest.raises(awa.NotFound):
                await client.cancel_by_unique_key(sync.draft(n), connection=world.conn)
            with pytest.raises(awa.Conflict):
                await client.cancel(job, connection=world.conn)
        assert await locked_slots(world) == []


def test_every_method_that_takes_a_connection_is_tried():
    methods = inspect.getmembers(awa.AsyncClient, inspect.isfunction)
    joining = {
        name
        for name, method in methods
        if not name.startswith("_") and "connection" in inspect.signature(method).parameters
    }
    assert joining == {
        "cancel",
        "cancel_by_unique_key",
        "signal",
        "set_cron_job",
        "remove_cron_job",
    }


LOCKED_BY = """
    SELECT ARRAY(SELECT c.relname::text FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
                  WHERE l.pid = %s AND l.granted AND c.relname = ANY (
                        '{ready_entries_0,ready_tombstones_0,attempt_closures_0}'))
"""


async def held_while_waiting(world: World, leader: World, action) -> list[str]:
    """Return the other tables of a slot that an action holds while it waits for the slot's claims."""
    pid = world.conn.info.backend_pid

    async def run_action() -> None:
        async with world.rolled_back():
            await action()

    async def has_stopped() -> bool:
        return running.done() or (await leader.fetch("SELECT pg_blocking_pids(%s)", pid)) != ([],)

    async with leader.conn.transaction():
        await leader.conn.execute("LOCK TABLE awa.lane_claims_0")
        running = asyncio.create_task(run_action())
        await eventually(has_stopped)
        (held,) = await leader.fetch(LOCKED_BY, pid)
    await running
    return held


@pytest.mark.parametrize("plans", ["custom", "generic"])
async def test_frequent_calls_lock_the_claims_first_as_a_prune_does(world, connect, plans):
    """In the other order, each would wait for the other until the prune gives up."""
    leader = await World.on(await connect())
    await world.conn.execute(f"SET plan_cache_mode = force_{plans}_plan")
    *_, waiting = await world.enqueue(3)
    running = await world.claim(2)
    callback = await world.register(running[0])
    await world.enqueue_unique()
    await close_slot(world)
    actions = {
        "claim": world.claim,
        "finish": partial(world.finish, running),
        "retry": partial(world.finish, running, "retried", delay_s=1.0),
        "heartbeat": partial(world.heartbeat, running),
        "register": partial(world.register, running[1]),
        "respond": partial(world.respond, callback, "complete"),
        "move": partial(world.move, [waiting], "other"),
        "cancel": partial(world.cancel_running, [running[0].job_id]),
        "diagnosis": partial(diagnosis.examine, world.conn),
        **{call: partial(world.conn.execute, f"SELECT * FROM {call}") for call in SQL_CALLS},
        **{
            task.name: partial(task.run_once, world.conn)
            for task in maintenance_tasks(awa.Settings())
            if task.name != "prune"
        },
    }
    out_of_order = {
        name
        for name, action in actions.items()
        for _ in ("planned", "cached")
        if await held_while_waiting(world, leader, action)
    }
    assert not out_of_order, ", ".join(sorted(out_of_order))


async def test_job_of_a_retired_slot_stays_readable_after_the_slot_is_truncated(world, connect):
    """The lookup has released its locks by the time its caller reads the large arguments."""
    args = json.dumps({"text": random.Random(1).randbytes(50_000).hex()})
    (job,) = await world.enqueue(args_json=args)
    await world.finish(await world.claim())
    await world.rotate()
    assert [await world.prune_step(), await world.prune_step()] == ["more", "more"]
    reader = await connect()
    async with reader.transaction(), reader.cursor("jobs", scrollable=True) as cursor:
        await cursor.execute("SELECT args FROM awa.find_job(%s)", [job])
        await cursor.scroll(1)
        assert await world.prune() == "pruned"
        await cursor.scroll(0, "absolute")
        assert await cursor.fetchall() == [(json.loads(args),)]
