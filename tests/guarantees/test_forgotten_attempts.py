"""An attempt whose claim the database has lost can't affect the job that takes its place."""

import asyncio
from uuid import uuid4

import pytest

import awa
from awa.apps.worker.attempts.attempt import Attempt, WorkerLedger
from awa.apps.worker.reporting.finisher import Finisher
from awa.contrib.celery.effects import Claim, Effects, Running
from awa.core.engine.working.claim import claim
from awa.workflows.running.store import DatabaseStore, Owner
from tests.conftest import STORAGE
from tests.fixtures.waiting import eventually
from tests.guarantees.cluster import cluster
from tests.guarantees.relay import relay_to

pytestmark = [pytest.mark.server, pytest.mark.storage]


@pytest.fixture
async def attempts(world):
    """A forgotten attempt, and a new one of the same runtime with the same job ID and position."""
    await world.enqueue()
    async with world.rolled_back():
        (forgotten,) = await world.claim()
    if STORAGE == "canonical":
        await world.fetch("SELECT setval('awa.claim_numbers', %s, false)", forgotten.claim_no)
    used = {forgotten.lane_id: forgotten.claim_no}
    (new,) = (await claim(world.conn, "default", 1, world.runtime_id, used_numbers=used)).jobs
    assert new.lane_seq == forgotten.lane_seq
    return forgotten, new


@pytest.mark.parametrize("outcome", ["completed", "failed", "retried", "returned"])
async def test_forgotten_attempt_does_not_end_the_new_one(world, attempts, outcome):
    forgotten, new = attempts
    await world.heartbeat([new])
    assert await world.finish([forgotten], outcome) == {}
    assert await world.fetch("SELECT count(*) FROM awa.attempts") == (1,)
    assert await world.finish([new], "completed") == {new.lane_seq: "completed"}


async def test_forgotten_celery_task_reports_no_outcome_for_the_new_one(world, attempts):
    async def reports(row, runtime_id):
        attempt = Claim(str(runtime_id), row.claim_no, row.lane_seq)
        task = Running(None, Effects(), row.job_id, attempt, "task")
        return await task.write_effects(world.conn, "SUCCESS")

    forgotten, new = attempts
    assert not await reports(forgotten, world.runtime_id)
    assert not await reports(new, uuid4())
    assert await reports(new, world.runtime_id)


async def test_forgotten_workflow_does_not_close_the_new_one_to_signals(world, pool, attempts):
    gates = []
    for row in attempts:
        owner = Owner(world.runtime_id, row.job_id, row.lane_id, row.claim_no, row.lane_seq)
        await DatabaseStore(pool, None).poll_signals(owner, ["paid"], [], 0.0)
        gates += await world.fetch("SELECT count(*) FROM awa.workflow_signal_gates")
    assert gates == [0, 1]


async def test_attempt_whose_end_was_lost_is_not_handed_back_as_unstarted(world):
    await world.enqueue(2)
    ledger = WorkerLedger(world.runtime_id, await world.now(), None, None)
    (ran,), (unanswered,) = await world.claim(1), await world.claim(1)
    attempt = Attempt(ran, ledger, 0.0)
    ledger.claim_ends(ledger.claim_begins(), [attempt])
    ledger.close(attempt)
    ledger.claim_unanswered(ledger.claim_begins())
    assert not ledger.is_unknown(ran.lane_id, ran.claim_no, ran.lane_seq)
    assert ledger.is_unknown(unanswered.lane_id, unanswered.claim_no, unanswered.lane_seq)


@pytest.mark.sample(1)
@pytest.mark.parametrize("held_in", ["_send", "_send_batch"], ids=["being sent", "waiting"])
async def test_unsent_result_does_not_complete_a_new_job_after_a_failover(
    pg_binaries, monkeypatch, held_in
):
    may_send, ended, send = asyncio.Event(), [], getattr(Finisher, held_in)

    async def send_later(*args, **options):
        await may_send.wait()
        await send(*args, **options)

    monkeypatch.setattr(Finisher, held_in, send_later)
    with cluster(pg_binaries, "async") as servers, relay_to(servers.url) as relay:
        async with awa.AsyncClient(relay.url) as client:

            @client.task
            async def echo(text: str) -> str | None:
                ended.append(text)
                return text if text == "lost" else None

            await client.migrate(storage=STORAGE)
            await client.start(["default"], roles=["worker"])
            servers.cut_off_standby()
            lost = await echo.enqueue("lost")
            await eventually(lambda: ended)
            servers.crash()
            servers.promote()
            new = await echo.enqueue("new")
            await eventually(lambda: "new" in ended)
            may_send.set()
            assert await client.result(new, timeout=60) is None
    assert new.id == lost.id
    assert new.idempotency_key != lost.idempotency_key
