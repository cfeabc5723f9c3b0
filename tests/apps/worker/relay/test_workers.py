"""Real workers start, replace and end the relay. They never poll, so a lost wake-up fails a test."""

import asyncio
import math
from datetime import timedelta

import pytest

import awa
from awa.apps.maintenance import rounds
from awa.apps.worker.relay import load, relay
from awa.core.db import run
from awa.core.engine.working import idle
from awa.jobs import waiting
from tests.fixtures.waiting import eventually

HOUR_S = 3600.0


@pytest.fixture(autouse=True)
def _no_timers(monkeypatch):
    monkeypatch.setattr(idle, "ANNOUNCED_SLEEP_S", HOUR_S)
    monkeypatch.setattr(waiting, "ANNOUNCED_SLEEP_S", HOUR_S)
    monkeypatch.setattr(rounds, "QUIET_INTERVAL_S", HOUR_S)
    monkeypatch.setattr(relay, "LINGER_S", HOUR_S)


@pytest.fixture
async def stage(stage):
    """The stage without its idle locks, so that only those of the real processes count."""
    await stage.listener.execute("SELECT pg_advisory_unlock_all()")
    return stage


async def start_idle_worker(client, worker_of, queues=("default",), **options):
    client.task(dict, kind="k")(lambda job: "done")
    await client.start([(queue, 5) for queue in queues], **options)
    loops = worker_of(client).queues.values()
    await eventually(lambda: all(loop.wake.asleep_since_s < math.inf for loop in loops))


async def enqueue(conn, queue="default"):
    cursor = await conn.execute("SELECT awa.enqueue('k', queue => %s)", [queue])
    return (await cursor.fetchone())[0]


async def lease(conn):
    cursor = await conn.execute("SELECT last_value FROM awa.relay_lease")
    return (await cursor.fetchone())[0]


async def test_load_in_several_queues_starts_a_relay_that_outlasts_its_transactions(
    client, conn, connect, worker_of, monkeypatch
):
    monkeypatch.setattr(load, "WINDOW_S", HOUR_S)
    monkeypatch.setattr(load, "HEAVY_MAX_PER_S", 2.5 / HOUR_S)
    await start_idle_worker(client, worker_of, ("a", "b", "c", "default"), roles={"worker"})
    for queue in "abc":
        assert await lease(conn) == 0
        await enqueue(conn, queue)
    await eventually(lambda: run.value(conn, "awa.is_relayed"))
    late = await connect(autocommit=False)
    job_id = await enqueue(late)

    async def has_wound_down():
        return await lease(conn) < 0

    monkeypatch.setattr(load.Load, "is_heavy", lambda _: False)
    monkeypatch.setattr(relay, "LINGER_S", 0.0)
    await eventually(has_wound_down)
    await late.commit()
    assert await client.result(job_id, timeout=60) == "done"
    await eventually(lambda: worker_of(client).relay.term is None)
    assert await lease(conn) == 0


@pytest.mark.parametrize("end", ["frozen", "killed"])
@pytest.mark.parametrize("starts_first", ["worker", "relay"])
async def test_worker_replaces_a_relay_that_no_longer_renews_its_lease(
    *, stage, client, conn, worker_of, end, starts_first
):
    if starts_first == "worker":
        await start_idle_worker(client, worker_of, roles={"worker"})
    # The clock stands still shortly before the end of the lease.
    await conn.execute("""
        CREATE SEQUENCE public.clock; SELECT setval('public.clock', 1000000);
        CREATE OR REPLACE FUNCTION awa.clock_us() RETURNS bigint
        LANGUAGE sql VOLATILE RETURN pg_sequence_last_value('public.clock');
        CREATE OR REPLACE FUNCTION awa.relay_lease_us() RETURNS bigint
        LANGUAGE sql IMMUTABLE RETURN 100000""")
    await stage.start()
    if starts_first == "relay":
        await start_idle_worker(client, worker_of, roles={"worker"})
    job_id = await enqueue(conn)
    assert await stage.heard("awa_ready") == []
    if end == "killed":
        await stage.conn.close()
    await conn.execute("SELECT setval('public.clock', 2000000)")
    assert await client.result(job_id, timeout=60) == "done"


async def test_stopping_relay_hands_over_before_its_lease_ends(
    stage, client, database_url, conn, worker_of
):
    await (await stage.start()).leave()
    async with awa.AsyncClient(database_url) as first:
        await start_idle_worker(first, worker_of, ["other"], roles={"worker"})
        await eventually(lambda: worker_of(first).relay.term)
        await start_idle_worker(client, worker_of, roles={"worker"})
        await first.shutdown()
    await eventually(lambda: worker_of(client).relay.term, invariant=True)
    assert await client.result(await enqueue(conn), timeout=60) == "done"


async def test_workflow_with_children_a_timer_and_a_signal_runs_under_a_relay(
    stage, client, conn, worker_of
):
    has_slept = asyncio.Event()

    @client.task(concurrency_key="key")
    async def double(number: int) -> int:
        return 2 * number

    @client.workflow
    async def add_up() -> int:
        doubled = await awa.gather(double.run(number) for number in range(3))
        await awa.sleep(timedelta(seconds=0.1))
        has_slept.set()
        return sum(doubled) + await awa.receive("more", int)

    await (await stage.start()).leave()
    await start_idle_worker(client, worker_of)
    await eventually(lambda: run.value(conn, "awa.is_relayed"))
    job = await add_up.enqueue()
    await eventually(has_slept.is_set, invariant=True)
    await client.signal(job.id, "more", 10)
    assert await client.result(job, timeout=60) == 16
