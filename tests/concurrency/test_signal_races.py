"""A workflow that gives up on a signal sees each one that was accepted, and refuses the rest."""

from math import inf

import psycopg
import pytest

import awa
from awa.core.engine.working.claim import ClaimedJob
from awa.workflows.service import send_signal
from tests.concurrency.stage import Actor, Stage
from tests.concurrency.workflow_scenes import running

LOOK = """SELECT ARRAY(SELECT g.id FROM awa.look_for_signals(
              %s, %s, '{go}', '{}', %s::float8) g)"""


async def look(worker: Actor, flow: ClaimedJob, *, ends: bool = True) -> list[int] | None:
    """Return the ids of the signals, or None if a sender is open."""
    try:
        return (await worker.fetch(LOOK, flow.job_id, flow.lane_seq, inf if ends else None))[0]
    except psycopg.errors.LockNotAvailable:
        return None


async def send(sender: Actor, flow: ClaimedJob, name: str = "go") -> str:
    try:
        await send_signal(sender.conn, flow.job_id, name)
    except awa.Conflict as refusal:
        return refusal.details["state"]
    return "accepted"


async def test_workflow_does_not_give_up_while_a_sender_is_open(stage: Stage) -> None:
    worker, sender, other = await stage.actors(3)
    flow = await running(worker)
    async with sender.conn.transaction():
        sent = await send_signal(sender.conn, flow.job_id, "go")
        assert await look(worker, flow) is None
        second = await send_signal(other.conn, flow.job_id, "go")
    assert await look(worker, flow) == [sent, second]


async def test_look_sees_the_signal_of_a_sender_that_it_has_waited_for(stage: Stage) -> None:
    worker, sender = await stage.actors(2)
    flow = await running(worker)
    await stage.lift_lock_timeout("look_for_signals")
    async with stage.until_end() as go_on, sender.conn.transaction():
        sent = await send_signal(sender.conn, flow.job_id, "go")
        seen = await go_on.enter_async_context(worker.blocked(look(worker, flow)))
    assert seen.result() == [sent]


async def test_sender_of_another_name_and_one_that_rolls_back_hold_nothing_up(stage: Stage) -> None:
    worker, sender = await stage.actors(2)
    flow = await running(worker)
    async with sender.rolled_back():
        await send(sender, flow)
    async with sender.conn.transaction():
        await send(sender, flow, "other")
        assert await look(worker, flow) == []


@pytest.mark.parametrize("ends", [True, False])
async def test_sender_during_a_look_is_refused_if_it_is_the_last(stage: Stage, ends: bool) -> None:
    worker, sender = await stage.actors(2)
    flow = await running(worker)
    await stage.lift_lock_timeout("look_for_signals")
    async with (
        stage.until_end() as go_on,
        worker.stopped_at("look.after_barrier", look(worker, flow, ends=ends)),
    ):
        sent = await go_on.enter_async_context(sender.blocked(send(sender, flow)))
    assert sent.result() == ("ending" if ends else "accepted")


async def test_signal_before_the_last_look_is_returned_and_keeps_the_barrier_open(
    stage: Stage,
) -> None:
    worker, sender = await stage.actors(2)
    flow = await running(worker)
    sent = await send_signal(sender.conn, flow.job_id, "go")
    assert await look(worker, flow) == [sent]
    assert await send(sender, flow) == "accepted"


@pytest.mark.parametrize(("outcome", "sent"), [("completed", "completed"), ("retried", "accepted")])
async def test_barrier_opens_again_unless_the_attempt_ends_the_workflow(
    stage: Stage, outcome: str, sent: str
) -> None:
    worker, sender = await stage.actors(2)
    flow = await running(worker)
    await look(worker, flow)
    await worker.finish([flow], outcome, metadata={"_awa_workflow": True})
    assert await send(sender, flow) == sent


async def test_sender_whose_snapshot_is_older_than_the_end_gets_an_error(stage: Stage) -> None:
    worker, sender = await stage.actors(2)
    flow = await running(worker)
    await sender.conn.set_isolation_level(psycopg.IsolationLevel.REPEATABLE_READ)
    async with sender.rolled_back():
        await sender.fetch("SELECT count(*) FROM awa.workflow_signals")
        await look(worker, flow)
        await worker.finish([flow])
        with pytest.raises(psycopg.errors.SerializationFailure):
            await sender.fetch("SELECT awa.signal(%s, 'go')", flow.job_id)
