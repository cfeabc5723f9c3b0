"""A workflow records only while it owns its attempt, and no wake-up is lost or doubled."""

import pytest

from awa.core.engine.working.claim import ClaimedJob
from awa.core.engine.working.results import store_results
from awa.workflows.journal import Entry, load_journals
from awa.workflows.running.store import Owner, record_steps
from awa.workflows.service import advance, advance_unread, send_signal
from tests.concurrency.stage import Actor, Stage
from tests.concurrency.workflow_scenes import running
from tests.fixtures.engine import new_job

AWAITS = {"_awa_awaits": {"steps": ["k#1"], "signals": ["go"]}}


async def record(worker: Actor, flow: ClaimedJob, children: int = 1) -> bool:
    """Record a fan-out, and return whether the attempt was still owned."""
    owner = Owner(worker.runtime_id, flow.job_id, flow.lane_id, flow.claim_no, flow.lane_seq)
    entry = Entry("k#1", "children", child_count=children, jobs=[new_job()] * children)
    return not (await record_steps(worker.conn, [(owner, [entry])])).lost


async def wait(worker: Actor, flow: ClaimedJob) -> None:
    await worker.finish([flow], "snoozed", delay_s=86_400, metadata=AWAITS)


async def waiting(worker: Actor, children: int = 1) -> tuple[int, list[ClaimedJob]]:
    """Return a waiting workflow whose inbox has been read, and its running children."""
    flow = await running(worker)
    await record(worker, flow, children)
    await wait(worker, flow)
    await advance_unread(worker.conn)
    assert await worker.state(flow.job_id) == "scheduled"
    return flow.job_id, await worker.claim(children)


async def test_rescue_waits_for_a_record_and_the_next_attempt_sees_it(stage: Stage) -> None:
    worker, operator = await stage.actors(2)
    flow = await running(worker)
    async with stage.until_end() as go_on, worker.conn.transaction():
        assert await record(worker, flow)
        await go_on.enter_async_context(operator.blocked(end_attempt(operator, flow)))
    journals = await load_journals(operator.conn, {flow.job_id: 1})
    assert list(journals[flow.job_id].entries) == ["k#1"]


async def end_attempt(leader: Actor, flow: ClaimedJob) -> None:
    """End another runtime's attempt, as a rescue does."""
    await leader.fetch(
        "SELECT awa.finish(NULL, ARRAY[%s]::int[], ARRAY[%s]::int8[], ARRAY[%s]::int8[], '{retried}')",
        *(flow.lane_id, flow.claim_no, flow.lane_seq),
    )


async def test_record_after_a_rescue_adds_nothing(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    flow = await running(worker)
    async with stage.until_end() as go_on, leader.conn.transaction():
        await end_attempt(leader, flow)
        owned = await go_on.enter_async_context(worker.blocked(record(worker, flow)))
    assert not owned.result()
    assert await worker.claim() == []
    assert await stage.fetch("SELECT count(*) FROM awa.workflow_steps") == (0,)


async def test_repeated_record_creates_no_child_twice(stage: Stage) -> None:
    worker = await stage.actor()
    flow = await running(worker)
    assert await record(worker, flow, 2)
    assert await record(worker, flow, 2)
    assert len(await worker.claim()) == 2


async def test_only_completions_count_and_each_only_once(stage: Stage) -> None:
    worker = await stage.actor()
    flow, (first, second) = await waiting(worker, 2)
    await worker.finish([first])
    await worker.finish([first])
    await worker.finish([second], "retried", delay_s=0)
    await advance(worker.conn, [flow])
    assert await worker.state(flow) == "scheduled"
    await worker.promote()
    await worker.finish(await worker.claim())
    await advance(worker.conn, [flow])
    assert await worker.state(flow) == "available"


async def test_result_and_count_of_a_child_become_visible_together(stage: Stage) -> None:
    worker, other = await stage.actors(2)
    flow, (child,) = await waiting(worker)
    async with worker.conn.transaction():
        await worker.finish([child])
        await store_results(worker.conn, {child.job_id: b"7"})
        before = (await load_journals(other.conn, {flow: 100}))[flow]
    after = (await load_journals(other.conn, {flow: 100}))[flow]
    assert (len(before.open_steps), before.results) == (1, {})
    assert (after.open_steps, after.results) == (set(), {child.job_id: "7"})


async def race_with_the_wait(stage: Stage, event: str, *, event_first: bool) -> None:
    """Overlap an event and the begin of the wait. The inbox is read between their commits."""
    worker, other, leader = await stage.actors(3)
    flow = await running(worker)
    await record(worker, flow)
    children = await other.claim()

    async def happen() -> None:
        if event == "signal":
            await send_signal(other.conn, flow.job_id, "go")
        else:
            await other.finish(children, event)

    late = worker if event_first else other
    async with late.conn.transaction():
        await happen()
        await wait(worker, flow)
        await advance_unread(leader.conn)
        assert await leader.state(flow.job_id) in {"running", "scheduled"}
    await advance_unread(leader.conn)
    assert await leader.claim_ids(queue="flows") == [flow.job_id]


@pytest.mark.parametrize("event_first", [True, False])
@pytest.mark.parametrize("event", ["completed", "failed", "cancelled", "signal"])
async def test_event_that_overlaps_the_begin_of_the_wait_wakes_the_workflow(
    stage: Stage, event: str, event_first: bool
) -> None:
    await race_with_the_wait(stage, event, event_first=event_first)


@pytest.mark.parametrize("outcomes", [("completed", "failed"), ("failed", "completed")])
async def test_last_two_children_that_overlap_wake_the_workflow(
    stage: Stage, outcomes: tuple[str, str]
) -> None:
    first, second = await stage.actors(2)
    flow = await running(first)
    await record(first, flow, 2)
    await wait(first, flow)
    own, others = await first.claim(1), await second.claim(1)
    async with first.conn.transaction():
        await first.finish(own, outcomes[0])
        await second.finish(others, outcomes[1])
        await advance(second.conn, [flow.job_id])
        assert await second.state(flow.job_id) == "scheduled"
    await advance(first.conn, [flow.job_id])
    assert await first.claim_ids(queue="flows") == [flow.job_id]


async def test_check_sees_the_event_of_each_row_that_it_deletes(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    flow, (first, second) = await waiting(worker, 2)
    await worker.finish([first])
    async with leader.stopped_at("wake.before_read", advance_unread(leader.conn)):
        await worker.finish([second])
    await advance(worker.conn, [flow])
    assert await worker.state(flow) == "available"


async def test_event_during_an_open_check_is_checked_by_another_session(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    flow, (first, second) = await waiting(worker, 2)
    await worker.finish([first])
    await worker.conn.execute("SET lock_timeout = '100ms'")
    async with leader.conn.transaction():
        await advance_unread(leader.conn)
        await worker.finish([second])
        await advance(worker.conn, [flow])
        assert await worker.state(flow) == "available"
    assert await stage.fetch("SELECT sum(delta) FROM awa.workflow_inbox") == (0,)


async def test_workflow_that_an_operator_has_locked_is_woken_later(stage: Stage) -> None:
    worker, operator = await stage.actors(2)
    flow, children = await waiting(worker)
    await worker.conn.execute("SET lock_timeout = '100ms'")
    async with operator.conn.transaction():
        assert await operator.lock([flow])
        await worker.finish(children)
        await advance(worker.conn, [flow])
    await advance_unread(worker.conn)
    assert await worker.state(flow) == "available"


async def test_operator_skips_a_workflow_that_is_being_woken(stage: Stage) -> None:
    worker, operator = await stage.actors(2)
    flow, children = await waiting(worker)
    await worker.finish(children)
    async with worker.conn.transaction():
        await advance(worker.conn, [flow])
        assert await operator.cancel([flow]) == []
    assert await worker.claim_ids(queue="flows") == [flow]


async def test_second_wake_up_does_not_cut_a_backoff_short(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    flow, children = await waiting(worker)
    await worker.finish(children)
    async with leader.stopped_at("wake.before_locks", advance_unread(leader.conn)):
        await send_signal(worker.conn, flow, "go")
        await advance(worker.conn, [flow])
        await worker.finish(await worker.claim(queue="flows"), "retried", delay_s=3600)
    assert await worker.state(flow) == "retryable"
    await stage.audit()


async def test_snooze_after_a_wake_up_is_not_a_wait(stage: Stage) -> None:
    worker = await stage.actor()
    flow, children = await waiting(worker)
    await worker.finish(children)
    await advance(worker.conn, [flow])
    await worker.return_unknown("flows")
    await advance_unread(worker.conn)
    assert await worker.state(flow) == "scheduled"


async def test_leader_checks_the_large_steps_that_workers_leave(stage: Stage) -> None:
    worker = await stage.actor()
    flow, children = await waiting(worker, 1_001)
    await worker.finish(children, "cancelled")
    await advance(worker.conn, [flow])
    assert await worker.state(flow) == "scheduled"
    await advance_unread(worker.conn)
    assert await worker.state(flow) == "available"


async def test_metadata_of_another_program_does_not_stop_the_inbox(stage: Stage) -> None:
    worker = await stage.actor()
    for awaits in (["steps"], "signals", {"steps": 7}, {"steps": [{}], "signals": 7}):
        await worker.enqueue(run_at=await worker.now(later_s=99), metadata={"_awa_awaits": awaits})
    assert await advance_unread(worker.conn) == 4
