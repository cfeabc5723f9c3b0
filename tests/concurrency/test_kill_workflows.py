"""Workflows end with the right results while workers, leaders and the server are killed, and
operations cancel, restore and move their jobs.
"""

import asyncio
import random
from collections import Counter
from time import monotonic
from uuid import UUID

import pytest
from psycopg import AsyncConnection

import awa
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.core.db.migrate import migrate
from awa.core.engine.change import retry_jobs
from tests.batch.kit import rows, value
from tests.concurrency.kill import orders
from tests.concurrency.kill.accounting import WRONG_SUMS, nothing
from tests.concurrency.kill.chaos import FREE_LEASE, STALLED_S
from tests.concurrency.kill.processes import ProcessGroup
from tests.conftest import STORAGE
from tests.fixtures.engine import World
from tests.fixtures.waiting import eventually

CRASH_ROUNDS = (0, 2)
# Each is followed by its undo. Children inherit the tag.
OPERATIONS = (
    ("cancel", {"is_workflow": True}, {}),
    ("cancel", {"is_workflow": False}, {}),
    ("cancel", {}, {}),
    ("move_queue", {}, {"queue": "other"}),
)
ROUNDS = len(OPERATIONS)
LEADER = """
    SELECT l.holder, r.pid FROM awa.leases l JOIN awa.runtimes r ON r.id = l.holder
     WHERE l.name = 'maintenance' AND l.expires_at > clock_timestamp()
"""
BEFORE_HALF = """
    SELECT greatest(count(*) / 2 - count(s), 0) FROM unnest(%s::bigint[]) u(id)
      LEFT JOIN awa.workflow_steps s ON s.workflow_id = u.id
                                    AND (s.child_count = 2 OR s.key = 'charge#1')
"""
WAYS = """
    SELECT ARRAY(SELECT DISTINCT CASE WHEN before IS NULL THEN 'in bulk' ELSE 'with workflow' END
                   FROM awa.cancelled_children)
"""
RESCUED = "SELECT ARRAY(SELECT job_id FROM awa.deferred_jobs WHERE state = 'retryable')"
STARTING = """
    SELECT count(*) FROM unnest(%s::int[]) p WHERE p NOT IN (
        SELECT pid FROM awa.runtimes WHERE heartbeat_at > started_at + interval '0.1 s')
"""
BOOKING = """
    SELECT r.pid FROM awa.running_jobs j JOIN awa.runtimes r ON r.id = j.runtime_id
     WHERE j.id = %s AND r.pid = ANY (%s)
       AND EXISTS (SELECT FROM pg_locks WHERE relation = 'booked'::regclass AND NOT granted)
"""
ACTIVE = "SELECT count(*) FROM awa.batch_operations WHERE state <> 'completed'"
UNDONE = """
    SELECT %s - count(*) FROM awa.finished_jobs WHERE kind = 'order' AND state = 'completed'
"""
LEFT = "SELECT kind, state, count(*), max(errors -> -1 ->> 'error') FROM awa.jobs GROUP BY 1, 2"
RESULTS = """
    SELECT (j.args ->> 'n')::int AS n, r.value FROM awa.jobs j
      JOIN awa.job_results r ON r.job_id = j.id WHERE j.kind = 'order'
"""


class Torture:
    """One run. Each round adds workflows, and kills processes during an operation and its undo."""

    def __init__(self, server, processes):
        self.server, self.processes, self.rng = server, processes, random.Random(1)
        self.conn = None
        self.kills = Counter()
        self.cancelled = set()  # how: a later round overwrites the rows of an earlier one

    async def connect(self):
        self.conn = await AsyncConnection.connect(self.server.url(), autocommit=True)

    async def until_none(self, query, *params):
        """Poll until a count is 0. Rescued jobs needn't wait for their backoff."""
        last, since_s = None, monotonic()
        while left := await value(self.conn, query, *params):
            if left != last:
                last, since_s = left, monotonic()
            assert monotonic() < since_s + STALLED_S, await rows(self.conn, LEFT)
            await retry_jobs(self.conn, await value(self.conn, RESCUED))
            await self.a_moment()

    async def a_moment(self):
        # This waits for no event: it chooses a random moment.
        await asyncio.sleep(self.rng.random() * 0.1)

    async def kill_a_worker(self):
        await self.a_moment()
        self.processes.kill(self.rng.choice(sorted(self.processes.of("worker"))))
        self.kills["worker"] += 1

    async def kill_during_a_step(self, number):
        """Add a workflow and kill its worker. Random kills may all hit workers that are idle."""
        async with awa.AsyncClient(self.server.url()) as client, client.transaction() as tx:
            await tx.execute("LOCK booked")
            job = await orders.define(client).enqueue(number)
            workers = list(self.processes.of("worker"))
            self.processes.kill(
                await eventually(lambda: value(self.conn, BOOKING, job.id, workers))
            )
        await self.send([(job.id, str(-number))])

    async def kill_the_leader(self):
        await self.a_moment()
        for lease in await rows(self.conn, LEADER):
            if lease["pid"] in self.processes.of("leader"):
                self.processes.kill(lease["pid"])
                self.kills["leader"] += 1
                await self.conn.execute(FREE_LEASE, [lease["holder"]])

    async def crash(self):
        # A process that is still starting would exit.
        await self.until_none(STARTING, list(self.processes.roles))
        await self.conn.close()
        await asyncio.to_thread(self.server.restart, "immediate")
        await self.connect()

    async def round(self, numbers, operation, *, crashes):
        async with awa.AsyncClient(self.server.url()) as client:
            await client.pause_queue("other")  # so that the operation finds children that wait
            order = orders.define(client)
            drafts = [order.options(tags=[f"shop-{n // ROUNDS % 2}"]).draft(n) for n in numbers]
            jobs = await client.insert_many(drafts)
        signals = [(job.id, str(-n)) for job, n in zip(jobs, numbers, strict=True)]
        self.rng.shuffle(signals)
        await self.send(signals[::2])
        await self.until_none(BEFORE_HALF, [job.id for job in jobs])
        await self.kill_a_worker()
        kind, where, spec = operation
        begun = await submit(self.conn, kind, where | {"tag": "shop-0"}, spec)
        await (self.crash() if crashes else self.kill_the_leader())
        await self.until_none(ACTIVE)
        await self.until_none("SELECT count(*) FROM awa.workflow_chores WHERE action = 'cancel'")
        self.cancelled.update(await value(self.conn, WAYS))
        async with awa.AsyncClient(self.server.url()) as client:
            await client.resume_queue("other")
        await self.kill_a_worker()
        done = "SELECT processed FROM awa.batch_operations WHERE id = %s"
        if await value(self.conn, done, begun["id"]):
            await undo(self.conn, begun["id"])
            await self.kill_the_leader()
            await self.until_none(ACTIVE)
        await self.send(signals)  # half of them for the second time

    async def send(self, signals):
        query = """SELECT awa.signal(id, 'approved', n, idempotency_key => 'once')
                     FROM unnest(%s::bigint[], %s::json[]) u(id, n)"""
        await self.conn.execute(query, [list(column) for column in zip(*signals, strict=True)])


@pytest.mark.slow
@pytest.mark.storage
@pytest.mark.timeout(900)
@pytest.mark.parametrize("workflows", [200, pytest.param(2_000, marks=pytest.mark.long)])
async def test_workflows_survive_kills_and_operations(own_server, tmp_path, workflows):
    log = tmp_path / "log"
    with ProcessGroup(own_server.url(), log, "orders") as processes:
        torture = Torture(own_server, processes)
        await torture.connect()
        try:
            await migrate(torture.conn, STORAGE)
            await torture.conn.execute("CREATE TABLE booked (n int, what text)")
            for role in ("worker", "worker", "leader", "leader"):
                processes.start(role)
            await torture.kill_during_a_step(workflows - 1)
            for no, operation in enumerate(OPERATIONS):
                numbers = range(no, workflows - 1, ROUNDS)
                await torture.round(numbers, operation, crashes=no in CRASH_ROUNDS)
            await torture.until_none(UNDONE, workflows)
            await check(torture.conn, workflows)
        finally:
            await torture.conn.close()
    assert torture.kills["leader"] > 0
    assert torture.cancelled == {"in bulk", "with workflow"}
    assert "deadlock" not in log.read_text()
    assert "ended by itself" not in log.read_text()


async def check(conn, workflows):
    numbers = range(workflows)
    declined = list(filter(orders.is_declined, numbers))
    results = {row["n"]: row["value"] for row in await rows(conn, RESULTS)}
    assert results == {n: orders.expected(n) for n in numbers}
    jobs = await rows(conn, "SELECT kind, (args ->> 'n')::int AS n FROM awa.jobs")
    wanted = [(kind, n) for kind in ("order", "pack", "pack", "charge") for n in numbers]
    wanted += [("refund", n) for n in declined]
    assert Counter((job["kind"], job["n"]) for job in jobs) == Counter(wanted)
    booked = Counter((row["what"], row["n"]) for row in await rows(conn, "SELECT * FROM booked"))
    assert booked == Counter([("order", n) for n in numbers] + [("refund", n) for n in declined])
    await nothing(conn, WRONG_SUMS, "operations whose sums are wrong")
    await World(conn, UUID(int=0)).audit()
    # The run has shown nothing unless attempts were rescued. Workflows get their attempts back.
    lost = """SELECT count(*) FROM awa.jobs WHERE errors @> '[{"kind": "RuntimeLost"}]'"""
    assert await value(conn, lost) > 0
