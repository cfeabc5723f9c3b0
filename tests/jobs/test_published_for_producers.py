"""A job gets the published options of its task through a bridge, or a client without the task."""

import asyncio
from dataclasses import dataclass

import pytest

import awa
from awa import bridge
from awa.core.engine.inserting import published_cache
from awa.core.engine.inserting.task_keys import publish_keys
from tests.bridge.libraries import ASYNC, BLOCKING

STORED = """SELECT job.queue, job.max_attempts, stored.concurrency_key
              FROM awa.jobs job JOIN awa.stored_jobs stored USING (id) ORDER BY id"""


@dataclass
class Charge:
    card: str
    amount: float = 1.1


async def publish(conn, **options):
    async def charge(job: awa.Job[Charge]) -> None: ...

    worker = awa.AsyncClient()
    worker.task(Charge, **options)(charge)
    await publish_keys(conn, worker.tasks)


async def in_transaction(client, insert):
    async with client.transaction() as tx:
        await insert(tx)


async def as_schedule(client, job):
    await client.set_cron_job("daily", "0 9 * * *", job)
    await client.trigger_cron_job("daily")


async def as_declared_schedule(client, job):
    client.periodic("daily", "0 9 * * *", job)
    await client.start(["other"])
    await client.trigger_cron_job("daily")


WAYS = {
    "insert": lambda client, job: client.insert(job),
    "insert_many": lambda client, job: client.insert_many([job]),
    "draft": lambda client, job: client.insert_many([awa.Draft(job, queue=None)]),
    "dict": lambda client, job: client.insert({"card": job.card}, kind="charge"),
    "transaction": lambda client, job: in_transaction(client, lambda tx: tx.insert(job)),
    "schedule": as_schedule,
    "declared": as_declared_schedule,
    "bridge": lambda client, job: in_transaction(
        client, lambda tx: bridge.insert_many_jobs(tx.connection, [job])
    ),
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(("template", "key"), [(None, None), ("card-{card}", "card-a")])
async def test_job_gets_the_published_options(client, conn, rows, *, way, template, key):
    await publish(conn, queue="billing", max_attempts=1, concurrency_key=template)
    await WAYS[way](client, Charge("a"))
    assert rows(STORED) == [("billing", 1, key)]


@pytest.mark.parametrize("way", WAYS)
async def test_key_that_needs_a_function_is_refused(client, conn, way):
    await publish(conn, concurrency_key=lambda args: args.card)
    with pytest.raises(awa.ValidationError, match="with a function"):
        await WAYS[way](client, Charge("a"))
    assert await client.list_jobs() == []


@pytest.mark.parametrize("way", ["follow_up", "on_completed"])
async def test_follow_up_gets_the_published_options(client, conn, rows, way):
    await publish(conn, queue="billing", max_attempts=1, concurrency_key="card-{card}")

    @client.task(on_completed=(lambda job: Charge("a")) if way == "on_completed" else None)
    async def order(job: awa.Job) -> None:
        if way == "follow_up":
            job.follow_up(Charge("a"))

    await client.start(["default"], roles=["worker"])
    await client.result(await order.enqueue(), 60)
    assert rows(STORED)[1:] == [("billing", 1, "card-a")]


async def test_options_of_the_call_and_a_task_of_the_client_come_first(client, conn, rows):
    await publish(conn, queue="billing", max_attempts=1, concurrency_key=str)
    await client.insert(awa.Draft(Charge("a"), queue="default"), concurrency_key="own")

    @client.task(Charge, queue="local")
    async def charge(job: awa.Job[Charge]) -> None: ...

    await client.insert(Charge("a"))
    assert rows(STORED) == [("default", 1, "own"), ("local", 25, None)]


async def test_templates_are_filled_from_each_object(client, conn):
    await publish(conn, tags=["{card}:{amount:.1f}"])
    jobs = await client.insert_many([Charge("a"), Charge("b")])
    assert [job.tags for job in jobs] == [("a:1.1",), ("b:1.1",)]


@pytest.mark.parametrize(
    "options",
    [
        {"unique_opts": {"by_args": ["card"], "on_conflict": "ignore"}, "queue": "billing"},
        {"debounce": awa.Debounce("{card}", seconds=600)},
    ],
)
async def test_published_uniqueness_merges_and_finds_jobs(client, conn, options):
    await publish(conn, **options)
    first, second = [await client.insert(Charge("a", float(n))) for n in (1, 2)]
    assert first.id == second.id == (await client.cancel_by_unique_key(Charge("a"))).id


@pytest.mark.parametrize("library", [*BLOCKING, *ASYNC])
async def test_bridge_reads_the_options_once(library, database_url, conn, rows, monkeypatch):
    await publish(conn, queue="billing", concurrency_key="{card}")
    monkeypatch.setattr(published_cache, "KEPT_S", 600)
    reads, read = [], published_cache.read_published
    monkeypatch.setattr(published_cache, "read_published", lambda *a: reads.append(1) or read(*a))

    def insert_blocking():
        with BLOCKING[library](database_url) as opened:
            for card in "ab":
                bridge.insert_job_sync(opened.connection, Charge(card))
            opened.commit()

    if library in BLOCKING:
        await asyncio.to_thread(insert_blocking)
    if library in ASYNC:
        async with ASYNC[library](database_url) as opened:
            for card in "ab":
                await bridge.insert_job(opened.connection, Charge(card))
            await opened.commit()
    ways = (library in BLOCKING) + (library in ASYNC)
    assert rows(STORED) == [("billing", 25, "a"), ("billing", 25, "b")] * ways
    assert len(reads) == ways


async def test_options_of_a_later_worker_apply_when_the_cache_expires(conn, monkeypatch):
    now_s = 0.0
    monkeypatch.setattr(published_cache, "monotonic", lambda: now_s)
    assert (await bridge.insert_job(conn, Charge("a"))).queue == "default"
    await conn.execute(
        """INSERT INTO awa.task_keys (kind, options) VALUES ('charge', '{"queue": "billing"}')"""
    )
    now_s += published_cache.KEPT_S
    assert (await bridge.insert_job(conn, Charge("a"))).queue == "billing"


@pytest.mark.parametrize("may_read", [True, False])
async def test_role_never_aborts_the_transaction(conn, caplog, may_read):
    await publish(conn, queue="billing")
    role = f"producer_{conn.info.backend_pid}"
    async with conn.transaction(force_rollback=True):
        await conn.execute(f"CREATE ROLE {role}; SELECT awa.grant_role('{role}', 'producer')")
        if not may_read:
            await conn.execute(f"REVOKE ALL ON FUNCTION awa.enqueue_defaults FROM {role}")
        await conn.execute(f"SET LOCAL ROLE {role}")
        job = await bridge.insert_job(conn, Charge("a"))
    assert job.queue == ("billing" if may_read else "default")
    assert ("GRANT EXECUTE" in caplog.text) is not may_read


async def test_fleet_keeps_jobs_with_a_published_key_in_one_database(database_url, second_url):
    async with awa.Fleet({"eu": database_url, "us": second_url}) as fleet:
        await fleet.migrate()
        for member in fleet.databases.values():
            async with member.connection() as conn:
                await publish(conn, concurrency_key="{card}")
        jobs = [await fleet.insert(Charge("a")) for _ in range(12)]
        jobs += [(await fleet.insert_many([Charge("a")]))[0] for _ in range(12)]
        assert len({await fleet.database_of(job) for job in jobs}) == 1
