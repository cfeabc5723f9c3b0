"""An equal call replaces a unique job that waits for an unknown argument, and no other job."""

from datetime import UTC, datetime

import pytest

import awa
from awa.core.engine.maintaining import maintenance_tasks
from awa.testing import drain
from tests.fixtures.waiting import eventually


class Releases:
    """The task `sync` of a worker's release, and of a later one that has the parameter `full`."""

    def __init__(self, client, later, **options):
        self.client = client
        self.synced = []

        @client.task(**options)
        async def sync(account: int, note: str = "") -> None:
            self.synced.append((account, note))

        @later.task(kind="sync", **options)
        async def later_sync(account: int, note: str = "", full: bool = False) -> None: ...

        self.sync = sync
        self.later_sync = later_sync

    async def strand(self):
        job = await self.later_sync.enqueue(7, full=True)
        assert await self.work() == ["snoozed"]
        return job

    async def work(self):
        return [ran.outcome for ran in await drain(self.client, now=datetime.now(UTC))]


@pytest.fixture
async def releases(client, database_url, monkeypatch):
    monkeypatch.setattr("awa.apps.worker.attempts.unknown_kinds.DELAY_MIN_S", 300)
    async with awa.AsyncClient(database_url) as later:

        def declare(on_conflict="ignore", **options):
            unique = {"by_args": ["account"], "on_conflict": on_conflict}
            return Releases(client, later, unique_opts=unique, **options)

        yield declare


async def make_due(conn, job):
    await conn.execute("SELECT awa.make_ready(pg_current_xact_id(), ARRAY[%s::bigint])", [job.id])


@pytest.mark.parametrize("on_conflict", ["ignore", "reject", "replace"])
@pytest.mark.parametrize("place", ["deferred", "lane", "keyed"])
async def test_equal_call_replaces_the_waiting_job(releases, conn, on_conflict, place):
    app = releases(on_conflict, concurrency_key="{account}" if place == "keyed" else None)
    job = await app.strand()
    if place != "deferred":
        await make_due(conn, job)
    call = await app.sync.enqueue(7)
    assert (call.id, call.insertion, call.errors) == (job.id, "replaced", ())
    assert await app.work() == ["completed"]


async def test_job_is_an_ordinary_holder_after_its_replacement(releases):
    app = releases()
    await app.strand()
    await app.sync.enqueue(7, "first")
    assert (await app.sync.enqueue(7, "second")).insertion == "ignored"
    await app.work()
    assert app.synced == [(7, "first")]


async def test_call_in_a_list_replaces_the_waiting_job(releases):
    app = releases()
    await app.strand()
    jobs = await app.sync.enqueue_many([(8,), (7, "first"), (7, "second"), (8,)])
    assert [job.insertion for job in jobs] == ["inserted", "replaced", "ignored", "ignored"]
    await app.work()
    assert sorted(app.synced) == [(7, "first"), (8, "")]


async def test_follow_up_replaces_the_waiting_job(releases, client):
    app = releases()
    await app.strand()

    @client.task(on_completed=lambda job: app.sync.draft(7))
    async def first() -> None: ...

    await first.enqueue()
    await drain(client)
    assert app.synced == [(7, "")]


async def test_identical_call_leaves_the_wait_as_it_is(releases):
    app = releases()
    await app.strand()
    call = await app.later_sync.enqueue(7, full=True)
    assert (call.insertion, call.errors[-1]["arguments"]) == ("ignored", ["full"])


async def test_job_of_an_unknown_kind_is_not_replaced(client):
    options = {"kind": "new", "unique_opts": {"key": "a", "on_conflict": "ignore"}}
    await client.insert({"n": 1}, **options)
    client.task(dict, kind="old")(lambda job: None)
    await client.start(["default"], roles=["worker"])
    await eventually(lambda: client.list_jobs(state="scheduled"))
    assert (await client.insert({"n": 2}, **options)).insertion == "ignored"


async def test_job_that_a_newer_worker_is_about_to_run_is_not_replaced(releases, conn):
    app = releases()
    await app.strand()
    await conn.execute(
        "INSERT INTO awa.runtimes (id, host, pid, version, roles, queues, kinds)"
        " VALUES (gen_random_uuid(), 'host', 1, '3', '{worker}', '{\"default\": 1}', '{sync}')"
    )
    assert await maintenance_tasks.promote_known(conn) == 1
    call = await app.sync.enqueue(7)
    assert (call.insertion, call.args["full"]) == ("ignored", True)


async def test_expiry_counts_from_the_call_that_replaces(releases, conn):
    app = releases(expires=3600)
    await app.strand()
    await conn.execute("UPDATE awa.deferred_jobs SET created_at = now() - interval '1 day'")
    await app.sync.enqueue(7)
    assert await app.work() == ["completed"]


@pytest.mark.parametrize(("end", "synced"), [("commit", "open"), ("rollback", "third")])
async def test_call_is_not_refused_while_another_transaction_replaces(
    releases, connect, end, synced
):
    app = releases()
    await app.strand()
    other = await connect()
    await other.execute("BEGIN")
    assert (await app.sync.options(connection=other).enqueue(7, "open")).insertion == "replaced"
    assert (await app.sync.enqueue(7, "second")).insertion == "ignored"
    await other.execute(end)
    await app.sync.enqueue(7, "third")
    await app.work()
    assert app.synced == [(7, synced)]
