"""Requests and responses get lost on their way to the database, directly and behind PgBouncer."""

import asyncio
import random
from collections import Counter
from contextlib import ExitStack, suppress

import pytest
from psycopg.conninfo import make_conninfo

import awa
from awa.apps.worker.claiming import queue_loop
from awa.apps.worker.reporting import finisher
from awa.apps.worker.running.runners import Runners
from tests.fixtures.waiting import eventually
from tests.pooler.conftest import pooler

FAST = awa.Settings(heartbeat_interval_s=0.1, runtime_stale_s=30.0, poll_max_ms=50)
WORKER_CALLS = (b"awa:engine/claim", b"awa.complete(", b"awa.finish(", b"awa.heartbeat(")
PREPARED_CALL = b"_pg3_"  # the driver sends only its own name for the statement


class Relay:
    """A TCP relay that breaks a connection instead of passing on a request or its response."""

    def __init__(self, host, port):
        self.fate = lambda request: None  # or "request" or "response"
        self.lost = Counter()
        self.writers = []
        self._server = host, port

    def lose_response_once(self, text):
        self.fate = lambda request: "response" if text in request and not self.lost else None

    async def serve(self, near_reader, near):
        host, port = self._server
        far_reader, far = await (
            asyncio.open_unix_connection(f"{host}/.s.PGSQL.{port}")
            if host.startswith("/")
            else asyncio.open_connection(host, port)
        )
        self.writers += near, far
        fate = None

        async def requests():
            nonlocal fate
            with suppress(ConnectionError):
                while data := await near_reader.read(65536):
                    if (fate := fate or self.fate(data)) is not None:
                        self.lost[fate] += 1
                    if fate == "request":
                        break
                    far.write(data)
            far.close()

        async def responses():
            with suppress(ConnectionError):
                while data := await far_reader.read(65536):
                    if fate is None:
                        near.write(data)
                    elif data[-6:-1] == b"Z\0\0\0\5":  # the server has finished the statement
                        break
            near.close()
            far.close()

        await asyncio.gather(requests(), responses())


@pytest.fixture(params=["direct", "PgBouncer"])
async def relay(request, database_url, conn):
    made = Relay(conn.info.host, conn.info.port)
    server = await asyncio.start_server(made.serve, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    made.url = make_conninfo(database_url, host="127.0.0.1", port=port, sslmode="disable")
    with ExitStack() as stack:
        stack.callback(server.close)  # also if the test is skipped for want of PgBouncer
        if request.param == "PgBouncer":
            made.url = await asyncio.to_thread(stack.enter_context, pooler(made.url))
        yield made
    for writer in made.writers:
        writer.close()


async def all_in(client, ids, state):
    """Return the jobs when all are in this state."""

    async def listed():
        jobs = {job.id: job for job in await client.list_jobs(state=state, limit=500)}
        return jobs.keys() >= set(ids) and [jobs[job_id] for job_id in ids]

    return await eventually(listed, invariant=True)


async def test_job_of_a_claim_without_response_runs_in_its_first_attempt(relay, client):
    job = await client.insert({}, kind="k", max_attempts=1)
    relay.lose_response_once(b"awa:engine/claim")
    async with awa.AsyncClient(relay.url, settings=FAST, listen=False) as worker:
        worker.task(dict, kind="k")(lambda job: None)
        await worker.start(["default"], roles=["worker"])
        (done,) = await all_in(client, [job.id], "completed")
    assert (relay.lost, done.attempt, done.errors) == ({"response": 1}, 1, ())


async def test_enqueue_without_response_reports_that_the_job_may_exist(relay, client):
    relay.lose_response_once(b"awa:engine/enqueue")
    async with awa.AsyncClient(relay.url) as producer:
        with pytest.raises(awa.DatabaseError, match="may have been committed") as raised:
            await producer.insert({}, kind="k")
    assert raised.value.details == {"outcome_unknown": True}
    assert len(await client.list_jobs()) == 1


async def test_commit_without_response_reports_that_the_job_may_exist(relay, client):
    relay.lose_response_once(b"COMMIT\0")
    async with awa.AsyncClient(relay.url) as producer:
        with pytest.raises(awa.DatabaseError, match="may have been committed"):
            async with producer.transaction() as tx:
                await tx.insert({}, kind="k")
    assert len(await client.list_jobs()) == 1


async def test_waiting_for_a_job_survives_a_lost_response(relay, client):
    job = await client.insert({}, kind="k")
    await client.cancel(job.id)
    relay.lose_response_once(b"awa:jobs/awaited_jobs")
    async with awa.AsyncClient(relay.url, listen=False) as waiter:
        assert (await waiter.wait_job(job.id, timeout=60)).state == "cancelled"
    assert relay.lost


def drop_silently(monkeypatch, chance, dropped):
    """Make the worker lose claims, attempts and results without any error, once per job."""
    claim, add, send = queue_loop.claim, Runners.add, finisher._send_endings

    def keeps(row, what):
        if row.kind == "long" or row.job_id in dropped or chance.random() > 0.1:
            return True
        dropped[row.job_id] = what
        return False

    async def lossy_claim(*args, **options):
        claimed = await claim(*args, **options)
        return claimed._replace(jobs=[row for row in claimed.jobs if keeps(row, "claim")])

    def lossy_add(self, attempts):
        add(self, [attempt for attempt in attempts if keeps(attempt.row, "attempt")])

    async def lossy_send(conn, ledger, endings):
        kept = [ended for ended in endings if keeps(ended.row, "result")]
        return await send(conn, ledger, kept) if kept else (set(), {})

    monkeypatch.setattr(queue_loop, "claim", lossy_claim)
    monkeypatch.setattr(Runners, "add", lossy_add)
    monkeypatch.setattr(finisher, "_send_endings", lossy_send)


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(2, 12))]
)
async def test_every_job_completes_although_claims_responses_and_results_are_lost(
    relay, client, conn, monkeypatch, seed
):
    chance, dropped, runs, release = random.Random(seed), {}, Counter(), asyncio.Event()
    drop_silently(monkeypatch, chance, dropped)
    monkeypatch.setattr("awa.core.engine.maintaining.stranded.INTERVAL_MAX_S", 0.1)
    monkeypatch.setattr("awa.apps.maintenance.rounds.QUIET_INTERVAL_S", 0.1)
    monkeypatch.setattr("awa.apps.worker.health.heartbeat.UNANSWERED_WATCH_S", 0.0)
    await conn.execute(
        "CREATE OR REPLACE FUNCTION awa.backoff_s(attempt int) RETURNS float8 RETURN 0"
    )

    def fate(request):
        is_call = any(call in request for call in (*WORKER_CALLS, PREPARED_CALL))
        if is_call and len(relay.lost) < 2:  # chance alone may never choose one of them
            return "response" if relay.lost else "request"
        if is_call and relay.lost.total() < 20 and chance.random() < 0.2:
            return chance.choice(["request", "response"])
        return None

    async def handle(job):
        runs[job.id] += 1
        await (release.wait() if job.kind == "long" else asyncio.sleep(0))

    long = await client.insert({}, kind="long", max_attempts=2)
    ids = [job.id for job in await client.insert_many([{}] * 150, kind="short")]
    await client.start([], roles=["maintenance"])
    async with awa.AsyncClient(relay.url, settings=FAST, listen=False) as worker:
        for kind in ("short", "long"):
            worker.task(dict, kind=kind)(handle)
        await worker.start([("default", 10)], roles=["worker"])
        relay.fate = fate
        jobs = await all_in(client, ids, "completed")
        release.set()
        (held,) = await all_in(client, [long.id], "completed")

    assert set(dropped.values()) == {"claim", "attempt", "result"}
    assert relay.lost.keys() == {"request", "response"}
    assert (held.attempt, runs[long.id]) == (1, 1)
    rescued = {job.id for job in jobs if job.errors}
    assert rescued
    assert rescued <= dropped.keys()
    assert {error["kind"] for job in jobs for error in job.errors} == {"Stranded"}
    assert all(runs[job_id] == 1 for job_id in ids if dropped.get(job_id) != "result")
