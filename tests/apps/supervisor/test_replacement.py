"""The decision to replace a process, with stand-ins for the processes and the clock."""

from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from awa.apps.supervisor.policy import Policy
from awa.apps.supervisor.replacement import NO_SUCCESSOR, Cause, Replacement
from awa.apps.worker.support.lifetime import Lifetime
from awa.apps.worker.support.status import QueueStatus, WorkerStatus

POLICY = Policy()


def status_of(running: int, lost: int = 0, **more: Any) -> WorkerStatus:
    busy = running + lost
    queues = (QueueStatus("default", 10, busy, lost),)
    ages_s = (600.0,) * more.get("abandoned", 0)
    old = {"longest_s": 600.0, "lost_s": 600.0, "pool_blocked_s": 600.0, "abandoned_ages_s": ages_s}
    return WorkerStatus(None, 10, busy, lost, 0.0, False, queues, **old | more)


class Scene:
    """A process with ten slots, and predecessors that run these numbers of jobs."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now_s = 1.0
        monkeypatch.setattr("awa.apps.supervisor.replacement.monotonic", lambda: self.now_s)
        self.process = Mock(received={}, note_wait=AsyncMock(), request=AsyncMock())
        self.older: list[Any] = []
        self.replacement = Replacement(self.process, self.older, POLICY)

    def set(self, older: list[int | None], limit: str | None = None) -> None:
        if limit:
            self.process.received["limit"] = [limit, "has reached a limit"]
        self.older[:] = [
            Mock(
                exited=Mock(done=lambda: False),
                status=AsyncMock(return_value=None if jobs is None else status_of(jobs)),
            )
            for jobs in older
        ]

    async def after(
        self, seconds: float, status: WorkerStatus, *, is_spare_taken: bool = False
    ) -> str | None:
        """Return the cause if the process is replaced now."""
        self.now_s += seconds
        cause = await self.replacement.check(status, is_spare_taken=is_spare_taken)
        return cause and cause.code

    async def fail_successor(self, failure: str) -> None:
        successor = Mock(
            start=AsyncMock(return_value=False),
            is_starting=False,
            failed_on_database=failure == "database",
            received={failure: True},
        )
        assert not await self.replacement.wait_for_start(successor, Cause("any", "is replaced"))

    @property
    def waivers(self) -> list[bool]:
        return [call.args[-1] for call in self.process.request.await_args_list]


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch) -> Scene:
    return Scene(monkeypatch)


@pytest.mark.parametrize(
    ("running", "older", "starts"),
    [
        (9, [], True),
        (10, [], False),
        (5, [5], False),
        (1, [1, 1, 0], True),
        (1, [1, 1, 1], False),
        (1, [1, 1, None], False),
        (0, [1, 1, 8], True),
    ],
)
async def test_long_jobs_do_not_multiply_the_processes(
    scene: Scene, running: int, older: list[int | None], *, starts: bool
) -> None:
    scene.set(older, "max_jobs")
    assert bool(await scene.after(0, status_of(running))) is starts


async def test_job_limit_yields_for_a_while_and_is_restored_before_the_replacement(
    scene: Scene, caplog: pytest.LogCaptureFixture
) -> None:
    scene.set([1, 1, 1], "max_jobs")
    waivers = []
    for seconds in (0, 4, 1, 59, 1, 5):
        assert await scene.after(seconds, status_of(1)) is None
        waivers.append(len(scene.waivers))
    assert waivers == [0, 0, 1, 1, 2, 3]
    scene.set([1, 1])
    assert await scene.after(0, status_of(1)) is None
    assert scene.waivers == [True, False, True, False]
    assert await scene.after(0, status_of(1)) == "max_jobs"
    assert len(caplog.records) == 1


@pytest.mark.parametrize(
    ("limit", "running", "older", "is_logged"),
    [
        ("max_memory", 1, [1, 1, 1], True),
        ("suspect", 1, [1, 1, 1], True),
        ("max_jobs", 10, [], False),
        ("max_jobs", 5, [5], False),
    ],
)
async def test_only_the_job_limit_yields_and_only_for_free_slots(
    scene: Scene,
    caplog: pytest.LogCaptureFixture,
    limit: str,
    running: int,
    older: list[int | None],
    *,
    is_logged: bool,
) -> None:
    scene.set(older, limit)
    assert [await scene.after(60, status_of(running)) for _ in range(3)] == [None] * 3
    assert scene.waivers == []
    assert caplog.text.count("takes no new jobs") == is_logged


@pytest.mark.parametrize("older", [3, 6])
async def test_job_limit_of_one_never_yields(scene, caplog, older):
    scene.replacement = Replacement(scene.process, scene.older, Policy(isolates_jobs=True))
    scene.set([1] * older, "max_jobs")
    assert [await scene.after(seconds, status_of(1)) for seconds in (0, 5, 600)] == [None] * 3
    assert (scene.waivers, caplog.text.count("takes no new jobs")) == ([], 1)
    assert scene.process.note_wait.await_args.kwargs == {"claims": False}


async def test_hung_handlers_get_no_further_processes_if_processes_are_recycled(scene):
    scene.replacement = Replacement(scene.process, scene.older, Policy(is_recycled=True))
    scene.set([1] * 3)
    for seconds in (0, 60, 60):
        assert await scene.after(seconds, status_of(1, lost=1)) is None
    cause = await scene.replacement.check(status_of(1, abandoned=100), is_spare_taken=False)
    assert "limit of 3 old processes" in cause.obstacle


@pytest.mark.parametrize(
    ("limit", "status", "failure", "ends_first"),
    [
        ("max_jobs", status_of(0), "other", True),
        ("max_memory", status_of(0), "port_taken", True),
        ("suspect", status_of(0), "other", True),
        ("max_memory", status_of(1), "port_taken", False),
        ("max_memory", status_of(0), "database", False),
        (None, status_of(0, lost=1), "other", False),
        (None, status_of(0, lost=1), "port_taken", True),
        (None, status_of(0, lost=10), "other", True),
        (None, status_of(0, abandoned=10), "other", False),
        (None, status_of(0, abandoned=10), "port_taken", True),
        (None, status_of(1, abandoned=100), "other", True),
    ],
)
async def test_failed_successor_ends_a_process_that_is_spent_or_in_its_way(
    scene, limit, status, failure, ends_first
):
    scene.set([], limit)
    await scene.after(0, status)
    assert await scene.after(60, status)
    await scene.fail_successor(failure)
    cause = await scene.replacement.check(status, is_spare_taken=False)
    assert (cause and cause.obstacle) == (NO_SUCCESSOR if ends_first else None)


async def test_successors_are_tried_at_growing_intervals_beside_a_long_job(scene):
    scene.set([], "max_memory")
    for pause_s in (5, 10, 20, 40, 60, 60):
        await scene.fail_successor("other")
        assert await scene.after(pause_s - 1, status_of(1)) is None
        assert await scene.after(1, status_of(1)) == "max_memory"
        assert scene.process.note_wait.await_args.kwargs == {"claims": False}


async def test_job_limit_yields_while_an_old_process_has_the_spare_connections(
    scene: Scene, caplog: pytest.LogCaptureFixture
) -> None:
    scene.set([1], "max_jobs")
    for seconds in (0, 5):
        assert await scene.after(seconds, status_of(1), is_spare_taken=True) is None
    assert scene.waivers == [True]
    assert "AWA_MAX_CONNECTIONS" in caplog.text


@pytest.mark.parametrize(
    ("older", "longest_s", "cause"),
    [(5, 600.0, "lost_slots"), (6, 600.0, None), (6, 0.1, "lost_slots")],
)
async def test_one_lost_slot_causes_a_replacement_unless_long_jobs_leave_no_room(
    scene: Scene, older: int, longest_s: float, cause: str | None
) -> None:
    scene.set([1] * older)
    status = status_of(9, lost=1, longest_s=longest_s)
    assert (await scene.after(1, status) or await scene.after(5, status)) == cause


async def test_handlers_that_return_late_cause_no_replacement(scene: Scene) -> None:
    for _ in range(5):
        assert await scene.after(40, status_of(0, lost=1, lost_s=59.0)) is None


@pytest.mark.parametrize(
    ("hung", "slow", "blocks", "is_replaced"),
    [
        (9, 90, False, False),
        (10, 0, False, True),
        (0, 100, False, True),
        (1, 0, True, True),
        (1, 1, True, False),
    ],
)
async def test_abandoned_threads_cause_a_replacement_by_their_number(
    scene: Scene, hung: int, slow: int, *, blocks: bool, is_replaced: bool
) -> None:
    ages_s = (60.0,) * hung + (59.0,) * slow
    pool = {"abandoned_block_a_pool": blocks, "pool_blocked_s": min(ages_s)}
    status = status_of(1, abandoned=len(ages_s), abandoned_ages_s=ages_s, **pool)
    for seconds in (0, 600):
        assert bool(await scene.after(seconds, status)) is is_replaced


async def test_flood_of_abandoned_threads_does_not_wait_for_room(scene: Scene) -> None:
    scene.set([1] * 6)
    assert await scene.after(0, status_of(1, abandoned=100)) == "abandoned_threads"


def test_waived_job_limit_allows_claims_until_it_is_restored() -> None:
    limits: list[tuple[str, str]] = []
    lifetime = Lifetime(2, None, list, limits.append)
    lifetime.settle(lifetime.reserve(5), 2)
    assert lifetime.reserve(5) == 0
    lifetime.waive_job_limit(is_waived=True)
    assert lifetime.reserve(5) == 5
    lifetime.settle(5, 5)
    lifetime.waive_job_limit(is_waived=False)
    assert lifetime.reserve(5) == 0
    assert limits == [("max_jobs", "has taken 2 jobs")]
