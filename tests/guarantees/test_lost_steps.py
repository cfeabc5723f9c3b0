"""An attempt can outlive a failover that loses its own commits. It must not build on them."""

import asyncio
from itertools import count
from types import SimpleNamespace

import pytest

import awa
from awa.apps.worker.reporting.finisher import Finisher
from awa.contrib.celery.effects import Claim, Effects, Result, Running
from awa.contrib.celery.internals import hooks
from awa.workflows.journal import Entry
from awa.workflows.running.store import Owner, record_steps
from tests.conftest import STORAGE
from tests.fixtures.engine import new_job
from tests.fixtures.waiting import eventually
from tests.guarantees.cluster import cluster, query
from tests.guarantees.relay import relay_to

pytestmark = [pytest.mark.server, pytest.mark.storage]


class Failover:
    """Loses all commits between `begin` and `end`. It happens only once."""

    def __init__(self, servers):
        self.servers = servers
        self._has_begun = False

    def begin(self):
        if not self._has_begun:
            self._has_begun = True
            self.servers.cut_off_standby()

    def end(self):
        if self.servers.standby is not None:
            self.servers.crash()
            self.servers.promote()


@pytest.fixture
def failover(pg_binaries, monkeypatch):
    monkeypatch.setattr("awa.core.engine.maintaining.stranded.INTERVAL_MAX_S", 0.1)
    monkeypatch.setattr("awa.apps.maintenance.rounds.QUIET_INTERVAL_S", 0.1)
    monkeypatch.setattr("awa.apps.worker.health.heartbeat.UNANSWERED_WATCH_S", 1.0)
    monkeypatch.setenv("AWA_HEARTBEAT_INTERVAL_S", "0.5")
    with cluster(pg_binaries, "async") as servers:
        yield Failover(servers)


@pytest.fixture
async def worker(failover):
    with relay_to(failover.servers.url) as relay:
        async with awa.AsyncClient(relay.url) as client:
            await client.migrate(storage=STORAGE)
            yield client


@pytest.fixture
def failover_before_the_end(failover, monkeypatch):
    send = Finisher._send

    async def send_later(*args, **options):
        failover.end()
        await send(*args, **options)

    monkeypatch.setattr(Finisher, "_send", send_later)


async def result_of(worker, workflow, failover):
    job = await workflow.enqueue()
    await worker.start(["default"])
    await eventually(lambda: failover.servers.standby is None)
    return await worker.result(job, timeout=60)


@pytest.mark.usefixtures("failover_before_the_end")
async def test_workflow_does_not_wait_for_a_lost_child(worker, failover):
    @worker.task
    async def charge() -> str:
        return "paid"

    @worker.workflow
    async def order() -> str:
        await awa.step(failover.begin)
        return await charge.run()

    assert await result_of(worker, order, failover) == "paid"


@pytest.mark.usefixtures("failover_before_the_end")
async def test_workflow_does_not_complete_without_its_lost_transaction(worker, failover):
    async def book(tx: awa.Transaction) -> None:
        await tx.execute("INSERT INTO bookings VALUES (1)")

    @worker.workflow
    async def order() -> None:
        await awa.step(failover.begin)
        await awa.step(book)

    query(failover.servers.primary, "CREATE TABLE bookings (number int)")
    await result_of(worker, order, failover)
    assert query(failover.servers.primary, "TABLE bookings") == [(1,)]


async def test_child_does_not_get_the_value_of_a_lost_step(worker, failover):
    tokens = count(1)
    charged = []

    async def new_token() -> int:
        failover.begin()
        return next(tokens)

    @worker.task
    async def charge(token: int) -> None:
        charged.append(token)

    @worker.workflow(max_attempts=2)
    async def order() -> int:
        token = await awa.step(new_token)
        await awa.step(failover.end)
        await charge.run(token)
        return token

    assert await result_of(worker, order, failover) == 2
    assert charged == [2]


async def test_lost_child_does_not_count_as_ended_while_a_step_runs(worker, failover):
    has_ended = asyncio.Event()
    outcomes = []

    @worker.task
    async def charge() -> str:
        failover.end()
        return "paid"

    async def pay():
        try:
            outcomes.append(await charge.run())
        except awa.AwaError as problem:
            outcomes.append(problem)
        has_ended.set()

    async def pack() -> None:
        await has_ended.wait()

    @worker.workflow
    async def order() -> None:
        await awa.step(failover.begin)
        await awa.gather(pay(), awa.step(pack))

    await result_of(worker, order, failover)
    assert set(outcomes) == {"paid"}


async def test_lost_signal_is_not_recorded_and_stops_no_other_workflow(world):
    await world.enqueue(2, metadata={"_awa_workflow": True})
    lost, kept = (
        Owner(world.runtime_id, row.job_id, row.lane_id, row.claim_no, row.lane_seq)
        for row in await world.claim()
    )

    async def receive(owner):
        (signal_id,) = await world.fetch("SELECT awa.signal(%s, 'paid')", owner.job_id)
        return owner, [Entry("paid#1", "signal", signal_id=signal_id)]

    async with world.rolled_back():
        request = await receive(lost)
    recorded = await record_steps(world.conn, [request, await receive(kept)])
    assert recorded.lost == {lost}
    journals = "SELECT array_agg(workflow_id) FROM awa.workflow_steps"
    assert await world.fetch(journals) == ([kept.job_id],)


@pytest.mark.parametrize("state_of_hook", [None, "RETRY"])
@pytest.mark.parametrize("is_lost", [True, False])
async def test_celery_task_with_a_hook_has_its_result_and_one_successor(
    world, is_lost, state_of_hook
):
    await world.enqueue()
    (row,) = await world.claim()
    effects = Effects(
        jobs=[new_job(kind="next", metadata={"celery": {"id": "next"}})],
        results={"first": Result("SUCCESS", b"1", None)},
    )
    claim = Claim(str(world.runtime_id), row.claim_no, row.lane_seq)
    confirming = SimpleNamespace(call=lambda write: True)
    attempt = Running(confirming, effects, row.job_id, claim, "first")
    if not is_lost:
        await attempt.write_effects(world.conn, "SUCCESS")
    hooks._write(attempt, None, "SUCCESS")
    if state_of_hook is not None:
        await attempt.write_effects(world.conn, state_of_hook)
        attempt.note_written(state_of_hook)

    if not attempt.effects.is_empty():
        await attempt.effects.write_all(world.conn, {row.job_id: attempt.effects})
    assert [job.kind for job in await world.claim()] == ["next"]
    assert await world.fetch("SELECT state FROM awa.celery_results") == ("SUCCESS",)
