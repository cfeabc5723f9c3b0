"""Nothing is confirmed or shown while its commit waits for a synchronous standby."""

import asyncio
import re
from collections import Counter
from time import monotonic

import psycopg
import pytest

import awa
from awa.apps.worker.claiming import queue_loop
from awa.batch.submit.submit import submit
from awa.core.db import run
from awa.core.engine.working import claim as claiming
from awa.core.engine.working.claim import UnconfirmedClaim, claim
from tests.batch.kit import add_jobs, new_runner, pool_of, value
from tests.conftest import STORAGE
from tests.conventions.walk import ROOT
from tests.fixtures.engine import World
from tests.fixtures.waiting import eventually
from tests.guarantees.cluster import cluster, query

pytestmark = [pytest.mark.server, pytest.mark.storage]


@pytest.fixture(scope="module")
def servers(pg_binaries):
    with cluster(pg_binaries, "sync") as started:
        query(started.primary, "CREATE DATABASE migrated")
        with awa.Client(started.primary.url("migrated")) as client:
            client.migrate(storage=STORAGE)
        yield started


@pytest.fixture
def database_url(servers):
    query(servers.primary, "CREATE DATABASE replicated TEMPLATE migrated")
    yield servers.primary.url("replicated")
    servers.resume()
    query(servers.primary, "DROP DATABASE replicated WITH (FORCE)")


async def until_it_waits(servers, call):
    """Start a call, and return its task once its commit waits for the standby."""
    waiting = len(servers.waiting_for_standby())
    task = asyncio.ensure_future(call)
    await eventually(lambda: task.done() or len(servers.waiting_for_standby()) > waiting)
    assert not task.done(), task.result()
    return task


@pytest.mark.parametrize("is_contended", [False, True])
async def test_claim_returns_only_when_the_standby_has_it(servers, world, is_contended):
    ids = await world.enqueue(2)
    servers.cut_off_standby()
    call = claim(world.conn, "default", 5, world.runtime_id, is_contended=is_contended)
    claimed = await until_it_waits(servers, call)
    servers.resume()
    assert [job.job_id for job in (await claimed).jobs] == ids


async def test_contended_claims_wait_for_the_standby_side_by_side(servers, world, connect):
    ids = await world.enqueue(2)
    await world.limit(max_running=2)
    workers = world, await World.on(await connect())
    servers.cut_off_standby()
    calls = (claim(w.conn, "default", 1, w.runtime_id, is_contended=True) for w in workers)
    claims = [await until_it_waits(servers, call) for call in calls]
    servers.resume()
    assert [claimed.jobs[0].job_id for claimed in await asyncio.gather(*claims)] == ids


async def test_job_that_a_rule_cancels_in_a_contended_claim_waits_for_the_standby(
    servers, client, connect
):
    await client.create_rule("cancel", {}, {"kind": "k"})
    job = await client.insert({}, kind="k")
    worker = await World.on(await connect())
    servers.cut_off_standby()
    call = claim(worker.conn, "default", 1, worker.runtime_id, is_contended=True)
    claimed = await until_it_waits(servers, call)
    assert (await client.get_job(job.id)).state == "available"
    servers.resume()
    await claimed
    assert (await client.get_job(job.id)).state == "cancelled"


@pytest.mark.parametrize("is_claimed_again", [False, True])
async def test_claim_that_is_lost_before_its_confirmation_is_refused(world, is_claimed_again):
    await world.enqueue()
    async with world.rolled_back():
        (lost,) = await world.claim()
    if is_claimed_again:
        assert await (await World.on(world.conn)).claim()
    with pytest.raises(UnconfirmedClaim):
        await claiming._confirm(world.conn, world.runtime_id, lost)


async def test_jobs_of_an_unconfirmed_claim_run_in_their_first_attempt(client, world, monkeypatch):
    fetch, refused = run.frequent_tuples, []

    async def time_out_once(conn, name, params):
        if name == "awa.confirm_claim" and not refused:
            refused.append(params)
            raise awa.DatabaseError("lock timeout") from psycopg.errors.LockNotAvailable()
        return await fetch(conn, name, params)

    monkeypatch.setattr(run, "frequent_tuples", time_out_once)
    await world.enqueue()
    await world.claim()  # another worker makes the queue contended
    client.task(dict, kind="k")(lambda job: job.attempt)
    jobs = await client.insert_many([{}] * 3, kind="k", max_attempts=1)
    await client.start([("default", 1)], roles=["worker"])
    assert [await client.result(job, timeout=60) for job in jobs] == [1, 1, 1]
    assert refused


async def test_claim_that_has_waited_for_most_of_its_deadline_is_handed_back(client, monkeypatch):
    claims = []

    async def wait_once(*args, **options):
        claimed = await claim(*args, **options)
        claims.extend(claimed.jobs)
        monkeypatch.setattr(queue_loop, "monotonic", lambda: monotonic() + 400)
        return claimed

    monkeypatch.setattr(queue_loop, "claim", wait_once)
    client.task(dict, kind="k")(lambda job: job.attempt)
    job = await client.insert({}, kind="k", max_attempts=1)
    await client.start([{"queue": "default", "deadline_seconds": 600}], roles=["worker"])
    assert (await client.result(job, timeout=60), len(claims)) == (1, 2)


@pytest.mark.parametrize(
    "call",
    [
        """awa.enqueue_and_wake(ARRAY['{}'::json], '{"kind": "k"}'::jsonb)""",
        """awa.celery_publish_and_wake(
               ARRAY['{}'::json], '[{"kind": "k", "metadata": {"celery": {"id": "1"}}}]', 'default')""",
    ],
    ids=["job", "Celery"],
)
async def test_statement_timeout_does_not_confirm_an_enqueue(servers, conn, connect, call):
    await (await connect()).execute("SELECT awa.mark_idle('default')")
    await conn.execute("SET statement_timeout = '1min'")
    await conn.execute(f"CALL {call}")
    servers.cut_off_standby()
    await conn.execute("SET statement_timeout = '2s'")
    with pytest.raises(psycopg.errors.StatementCompletionUnknown):
        await conn.execute(f"CALL {call}")


@pytest.mark.parametrize("in_transaction", [False, True])
async def test_enqueue_whose_wait_is_cancelled_has_an_unknown_outcome(
    servers, client, in_transaction
):
    async def enqueue():
        if not in_transaction:
            return await client.insert({}, kind="k")
        async with client.transaction() as tx:
            return await tx.insert({}, kind="k")

    await enqueue()
    servers.cut_off_standby()
    enqueueing = await until_it_waits(servers, enqueue())
    query(servers.primary, "SELECT pg_cancel_backend(%s)", *servers.waiting_for_standby())
    with pytest.raises(awa.DatabaseError, match="synchronous standby") as raised:
        await enqueueing
    assert raised.value.details == {"outcome_unknown": True}
    servers.resume()
    assert await enqueue()


@pytest.mark.parametrize("jobs", [150, 5], ids=["first chunk", "last chunk"])
async def test_chunk_stays_invisible_if_its_leader_gives_up(servers, database_url, conn, jobs):
    await add_jobs(conn, jobs)
    await submit(conn, "cancel", {"kind": "work"}, {})
    async with pool_of(database_url) as pool:
        runner = await new_runner(conn, pool)
        while await value(conn, "SELECT state FROM awa.batch_operations") != "running":
            await runner.step()
        servers.cut_off_standby()
        step = await until_it_waits(servers, runner.step())
        step.cancel()
        with pytest.raises(asyncio.CancelledError):
            await step
    processed = "SELECT processed FROM awa.batch_operations"
    assert await value(conn, processed) == 0
    servers.resume()
    await eventually(lambda: value(conn, processed))


def test_only_reviewed_statements_skip_the_wait_or_commit_in_a_procedure():
    """Add a place only if nobody can observe its loss, and give the reason in a comment there."""
    special = re.compile(
        r"set_config\('synchronous_commit'|SET (LOCAL )?synchronous_commit(?! TO DEFAULT)"
        r"|^ +COMMIT;(?!\s+unused := awa\.check_inner_commit)",
        re.M | re.I,
    )
    source = ROOT / "src" / "awa"
    files = [*source.rglob("*.sql"), *source.rglob("*.py")]
    places = Counter(
        file.relative_to(source).as_posix()
        for file in files
        for _ in special.finditer(file.read_text())
    )
    assert places == {
        "core/engine/queries.sql": 1,
        "core/schema/functions/shared/waking.sql": 1,
        "workflows/queries.sql": 1,
    }
