"""One process that runs the jobs of several databases."""

import asyncio
import math
from contextvars import Context, copy_context
from dataclasses import replace
from typing import Any

import pytest

import awa
from awa.apps.fleet import members, sharing
from awa.apps.fleet.node import FleetNode
from awa.apps.worker.claiming import prefetch_timer, queue_loop
from awa.core.engine.observing import metrics
from awa.core.engine.observing.outage import MEMBER_OUTAGE
from tests.apps.fleet.conftest import Line, Mail, fill
from tests.apps.worker.claiming.prefetching import keep_prefetching
from tests.conftest import Connect
from tests.fixtures.waiting import eventually


class Handler:
    """Records the node numbers of started jobs. Each job needs a permit to end."""

    def __init__(self, fleet: awa.Fleet, permits: int) -> None:
        self.permits = asyncio.Semaphore(permits)
        self.nodes: list[int] = []
        self.running = self.most = 0
        fleet.task(Mail)(self.run)

    async def run(self, job: awa.Job[Mail]) -> None:
        self.nodes.append(job.id >> 48)
        self.running += 1
        self.most = max(self.most, self.running)
        await asyncio.sleep(0)
        await self.permits.acquire()
        self.running -= 1

    async def started(self, jobs: int) -> None:
        await eventually(lambda: len(self.nodes) >= jobs, invariant=True)


def node_of(fleet: awa.Fleet) -> FleetNode:
    assert isinstance(fleet._node, FleetNode)
    return fleet._node


@pytest.fixture
def _patient_reservations(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("RESERVE_MIN_S", "RESERVE_MAX_S"):
        monkeypatch.setattr(sharing, name, 60.0)


@pytest.mark.parametrize(("queues", "total"), [([("mail", 5)], None), (["mail", "other"], 5)])
async def test_databases_share_the_slots(fleet: awa.Fleet, queues: Any, total: int | None) -> None:
    handler = Handler(fleet, 200)
    await fill(fleet, eu=150, us=150)
    await fleet.start(queues, max_workers=total, roles=["worker"])
    await handler.started(205)
    assert handler.most == node_of(fleet).status().busy == 5
    assert await fleet.shutdown(0) >= 5
    (stats,) = await fleet.queue_stats("mail")
    assert (stats["completed"], stats["available"]) == (200, 100)


@pytest.mark.usefixtures("_patient_reservations")
async def test_databases_take_turns_for_a_single_slot(fleet: awa.Fleet) -> None:
    handler = Handler(fleet, 20)
    await fill(fleet, eu=10, us=10)
    await fleet.start([("mail", 1)], roles=["worker"])
    await handler.started(20)
    assert (sum(handler.nodes[:10]), handler.most) == (5, 1)


@pytest.mark.usefixtures("_patient_reservations")
async def test_rate_limit_holds_for_all_databases_together(fleet: awa.Fleet) -> None:
    handler = Handler(fleet, 20)
    await fill(fleet, eu=3, us=3)
    await fleet.start([{"queue": "mail", "rate_limit": 0.001}], roles=["worker"])
    await handler.started(1)
    assert (await fleet.shutdown(), len(handler.nodes)) == (0, 1)


async def test_hanging_claim_loses_its_slots_and_returns_its_excess(
    fleet: awa.Fleet, connect: Connect
) -> None:
    handler = Handler(fleet, 0)
    await fill(fleet, eu=2, us=2)
    blocker = await connect(autocommit=False)
    await blocker.execute("LOCK awa.ready_entries")
    await fleet.start(["mail"], max_workers=2, roles=["worker"])
    await handler.started(2)
    await blocker.rollback()
    await eventually(lambda: node_of(fleet).workers["eu"].finisher.returned)
    assert handler.nodes == [1, 1]
    for _ in range(4):
        handler.permits.release()
    await handler.started(4)


@pytest.mark.parametrize("fail", [Line.cut, Line.silence])
async def test_database_that_is_down_at_the_start_is_picked_up(
    fleet: awa.Fleet, line: Line, fail: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(members, "OTHERS_WAIT_S", 0.0)
    handler = Handler(fleet, 6)
    await fill(fleet, eu=3, us=3)
    fail(line)
    await fleet.start(["mail"], roles=["worker"])
    await handler.started(3)
    line.repair()
    await handler.started(6)


async def test_schedules_dead_letters_hooks_and_middleware_span_the_fleet(fleet: awa.Fleet) -> None:
    failed: list[awa.JobEvent] = []
    fleet.on("failed")(failed.append)
    Handler(fleet, 0)

    @fleet.middleware
    async def refuse(job: awa.Job[Any], call_next: awa.CallNext) -> None:
        raise awa.TerminalError("refused")

    fleet.periodic("each", "0 0 29 2 *", Mail())
    fleet.periodic("once", "0 0 29 2 *", Mail(), database="us")
    await fleet.set_dlq("default", True)
    await fleet.start(["default"], roles=["worker"])
    declared = {row["name"]: list(row["databases"]) for row in await fleet.list_cron_jobs()}
    assert declared == {"each": ["eu", "us"], "once": ["us"]}
    for name in declared:
        await fleet.trigger_cron_job(name)
    await eventually(lambda: len(failed) == 3)
    assert (await fleet.dlq_depth())[0]["depth"] == 3
    first, cursor = await fleet.dlq_page(limit=2)
    letters = first + await fleet.list_dlq(cursor=cursor)
    assert sorted(letter["database"] for letter in letters) == ["eu", "us", "us"]


async def test_queue_of_a_task_with_one_attempt_never_claims_in_advance(fleet: awa.Fleet) -> None:
    fleet.task(Mail, queue="mail", max_attempts=1)(lambda job: None)
    await fleet.start(["mail", "other"], roles=["worker"])
    node: Any = fleet._node
    loops = node.workers["eu"].queues.values()
    assert [loop.slots.goes_ahead for loop in loops] == [False, True]


async def test_gauge_of_one_database_is_not_overwritten_by_another(
    fleet: awa.Fleet, monkeypatch: pytest.MonkeyPatch
) -> None:
    def pruned_in(name: str, *, pinned: bool) -> float | None:
        contexts[name].run(metrics.RING_PINNED.set_combined, int(pinned), max)
        return awa.metrics_registry.get_sample_value("awa_ring_pinned")

    def remember(*_: object) -> None:
        contexts[MEMBER_OUTAGE.get().prefix.removesuffix(": ")] = copy_context()

    contexts: dict[str, Context] = {}
    monkeypatch.setattr(metrics, "started", remember)
    await fleet.start(["mail"], roles=["worker"])
    assert pruned_in("eu", pinned=True) == pruned_in("us", pinned=False) == 1
    assert pruned_in("eu", pinned=False) == 0


async def test_shutdown_does_not_wait_for_a_silent_database_without_held_jobs(
    fleet: awa.Fleet, line: Line, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("UNWIND_S", "FINAL_REPORT_S"):
        monkeypatch.setattr(f"awa.apps.worker.runtime.{name}", 0.5)
    await fleet.start(["mail"])
    fleet.settings = replace(fleet.settings, fleet_timeout_s=1)
    line.silence()
    await asyncio.wait_for(fleet.shutdown(3600), 40)
    assert "stopping without database us: no response within 1 s" in caplog.text


@pytest.mark.parametrize("cause", ["time limit", "pause"])
async def test_prefetched_jobs_return_to_their_databases(fleet, monkeypatch, cause):
    monkeypatch.setattr(queue_loop, "CLAIMED_AHEAD_MAX_S", 3600.0)
    monkeypatch.setattr(queue_loop, "BUFFERED_MAX_S", 3600.0)
    keep_prefetching(monkeypatch, 100)
    handler = Handler(fleet, 0)
    await fill(fleet, eu=5, us=5)
    await fleet.start([("mail", 2)], roles=["worker"])
    await eventually(lambda: has_jobs(fleet, "running", 10))
    await handler.started(2)
    keep_prefetching(monkeypatch, 0)
    if cause == "pause":
        await fleet.pause_queue("mail")
    else:
        monkeypatch.setattr(prefetch_timer, "monotonic", lambda: math.inf)
    await eventually(lambda: has_jobs(fleet, "available", 8), invariant=True)
    await fleet.shutdown(0)


async def test_pause_frees_the_shared_slots_of_unstarted_jobs(fleet, monkeypatch):
    suspended = []
    add = sharing.MemberRunners.add

    def add_without_starting(runners, attempts):
        runners.suspend(3600)
        suspended.extend(attempts)
        add(runners, attempts)

    handler = Handler(fleet, 0)
    await fill(fleet, eu=1, us=1)
    with monkeypatch.context() as patch:
        patch.setattr(sharing.MemberRunners, "add", add_without_starting)
        patch.setattr(sharing.MemberRunners, "resume", lambda runners: None)
        await fleet.start([("mail", 2)], roles=["worker"])
        await eventually(lambda: len(suspended) == 2)
        await fleet.pause_queue("mail")
        await eventually(lambda: has_jobs(fleet, "available", 2), invariant=True)
    await fleet.pause_queue("mail")  # the check that follows ends the suspension
    await fleet.resume_queue("mail")
    await handler.started(2)
    await fleet.shutdown(0)


async def has_jobs(fleet, state, jobs):
    return len(await fleet.list_jobs(state=state)) == jobs
