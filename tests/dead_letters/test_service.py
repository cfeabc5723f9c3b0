"""Dead letters: which jobs become one, and how they are retried, purged and kept."""

from datetime import UTC, datetime, timedelta

import pytest

from awa.core.engine.maintaining.maintenance_tasks import retain_finished
from awa.core.errors import Conflict, NotFound, ValidationError
from awa.dead_letters import service as dead_letters
from awa.dead_letters.service import DeadLetterFilter
from tests.batch.kit import letter_ids
from tests.fixtures.engine import Connection, World
from tests.fixtures.maintenance_tasks import maintenance_task
from tests.fixtures.refusals import details


@pytest.fixture
async def world(conn: Connection) -> World:
    """A world whose queue `default` keeps dead letters."""
    await dead_letters.enable(conn, "default", True)
    return await World.on(conn)


async def fail(
    world: World, jobs: int = 1, *, queue: str = "default", error: str = "boom"
) -> list[int]:
    """Enqueue jobs and fail them."""
    await world.enqueue(jobs, queue=queue, kind="send", tags=["t"])
    claimed = await world.claim(limit=jobs, queue=queue)
    await world.finish(claimed, "failed", error={"error": error, "kind": "SMTPError"})
    return [job.job_id for job in claimed]


async def test_failed_job_becomes_a_dead_letter_if_its_queue_keeps_them(world: World) -> None:
    (kept,) = await fail(world)
    await fail(world, queue="careless")
    rows, _ = await dead_letters.page(world.conn, DeadLetterFilter())
    assert [row["id"] for row in rows] == [kept]
    row = rows[0]
    assert (row["reason"], row["error"], row["queue"], row["kind"]) == (
        "terminal_error",
        "boom",
        "default",
        "send",
    )
    assert [(e["kind"], e["attempt"]) for e in row["errors"]] == [("SMTPError", 1)]
    assert await world.state(kept) == "failed"
    await world.audit()


async def test_dead_letter_reason_distinguishes_exhausted_attempts_from_a_terminal_error(
    world: World,
) -> None:
    (job,) = await world.enqueue(max_attempts=1)
    await world.finish(await world.claim(), "retried", error={"error": "no", "kind": "E"})
    rows, _ = await dead_letters.page(world.conn, DeadLetterFilter())
    assert [(row["id"], row["reason"]) for row in rows] == [(job, "attempts_exhausted")]


async def test_job_failed_by_a_rescue_becomes_a_dead_letter(world: World) -> None:
    (job,) = await world.enqueue(max_attempts=1)
    await world.claim()
    await world.rescue(stale_after_s=-1.0)
    rows, _ = await dead_letters.page(world.conn, DeadLetterFilter())
    assert [(row["id"], row["errors"][0]["kind"]) for row in rows] == [(job, "RuntimeLost")]


async def test_cancelled_and_retried_jobs_are_not_dead_letters(world: World) -> None:
    await world.cancel(await world.enqueue())
    await world.enqueue()
    await world.finish(await world.claim(), "retried", error={"error": "again"})
    assert await dead_letters.page(world.conn, DeadLetterFilter()) == ([], None)


async def test_queue_keeps_its_present_dead_letters_when_it_stops_collecting_them(
    world: World,
) -> None:
    (job,) = await fail(world)
    await dead_letters.enable(world.conn, "default", False)
    await fail(world)
    depth = await dead_letters.depth(world.conn)
    assert [(row["queue"], row["depth"], row["enabled"]) for row in depth] == [
        ("default", 1, False)
    ]
    assert await letter_ids(world.conn) == [job]


async def test_depth_of_a_queue_without_dead_letters_is_zero(world: World) -> None:
    depth = await dead_letters.depth(world.conn)
    assert [(row["queue"], row["depth"], row["enabled"]) for row in depth] == [("default", 0, True)]


async def test_retried_dead_letter_gets_all_its_attempts_and_keeps_its_data(world: World) -> None:
    (job,) = await fail(world)
    again = await dead_letters.retry_one(world.conn, job)
    assert (again.state, again.attempt, again.kind, again.tags) == ("available", 0, "send", ("t",))
    assert [error["kind"] for error in again.errors] == ["SMTPError"]
    assert await dead_letters.page(world.conn, DeadLetterFilter()) == ([], None)
    assert await world.claim_ids() == [job]
    await world.audit()


async def test_dead_letter_can_be_retried_in_another_queue_and_later(world: World) -> None:
    (job,) = await fail(world)
    later = datetime.now(UTC) + timedelta(hours=1)
    again = await dead_letters.retry_one(world.conn, job, queue="other", priority=1, run_at=later)
    assert (again.state, again.queue, again.priority, again.run_at) == (
        "scheduled",
        "other",
        1,
        later,
    )
    assert again.metadata["_awa_original_queue"] == "default"


async def test_retried_dead_letter_that_fails_becomes_a_dead_letter_again(world: World) -> None:
    (job,) = await fail(world)
    await dead_letters.retry_one(world.conn, job)
    await world.finish(await world.claim(), "failed", error={"error": "boom", "kind": "SMTPError"})
    rows, _ = await dead_letters.page(world.conn, DeadLetterFilter())
    assert [(row["id"], len(row["errors"])) for row in rows] == [(job, 2)]


async def test_retrying_a_job_that_is_not_a_dead_letter_is_rejected_with_its_state(
    world: World,
) -> None:
    (waiting,) = await world.enqueue()
    with pytest.raises(Conflict, check=details(state="available")):
        await dead_letters.retry_one(world.conn, waiting)
    with pytest.raises(NotFound):
        await dead_letters.retry_one(world.conn, 999_999)


async def test_ordinary_retry_of_a_dead_letter_removes_it_from_the_dead_letters(
    world: World,
) -> None:
    (job,) = await fail(world)
    assert await world.retry([job]) == [job]
    assert await dead_letters.page(world.conn, DeadLetterFilter()) == ([], None)


async def test_dead_letters_are_grouped_by_kind_and_cause(world: World) -> None:
    await fail(world, 2, error="no answer from 10.0.0.1 after 30 s")
    await fail(world, 1, error="no answer from 10.0.0.2 after 31 s")
    await fail(world, 1, error="refused")
    groups = await dead_letters.groups(world.conn)
    assert [(g["kind"], g["depth"]) for g in groups] == [("send", 3), ("send", 1)]
    assert groups[0]["error"].startswith("no answer from 10.0.0.2")
    chosen = DeadLetterFilter(fingerprint=groups[0]["fingerprint"])
    assert await dead_letters.count(world.conn, chosen) == 3


async def test_pages_of_dead_letters_are_complete_and_newest_first(world: World) -> None:
    ids = [(await fail(world))[0] for _ in range(5)]
    seen, cursor = [], None
    while True:
        rows, cursor = await dead_letters.page(
            world.conn, DeadLetterFilter(), limit=2, cursor=cursor
        )
        seen += [row["id"] for row in rows]
        if cursor is None:
            break
    assert seen == ids[::-1]


async def test_dead_letters_have_their_own_retention(world: World) -> None:
    (dead,) = await fail(world)
    (plain,) = await fail(world, queue="careless")
    late = await world.now(later_s=10 * 86_400)
    assert await retain_finished(world.conn, keep_s=86_400, completed_keep_s=1, now=late) == 1
    assert await letter_ids(world.conn) == [dead]
    with pytest.raises(NotFound):
        await dead_letters.retry_one(world.conn, plain)
    retain = maintenance_task("dlq-retention", dlq_retention_days=11)
    assert await retain(world.conn, now=late) == 0
    assert await retain(world.conn, now=await world.now(later_s=12 * 86_400)) == 1
    assert await world.audit() == {}


@pytest.mark.parametrize(
    "wrong",
    [{"queue": ""}, {"kind": "x" * 201}, {"before": datetime(2026, 1, 1)}, {"reason": " "}],  # noqa: DTZ001
)
def test_invalid_filter_of_dead_letters_is_rejected(wrong: dict[str, object]) -> None:
    with pytest.raises(ValidationError):
        DeadLetterFilter(**wrong)  # type: ignore[arg-type]


@pytest.mark.parametrize("cursor", ["x", "MjAyNg", "%", "MjAyNi0wMS0wMVQwMDowMDowMCswMDowMCAtMQ"])
async def test_invalid_cursor_of_dead_letters_is_rejected(world: World, cursor: str) -> None:
    with pytest.raises(ValidationError):
        await dead_letters.page(world.conn, DeadLetterFilter(), cursor=cursor)


async def test_dead_letter_setting_of_a_queue_must_be_a_boolean(conn: Connection) -> None:
    with pytest.raises(ValidationError, match=r"enabled.*'no'"):
        await dead_letters.enable(conn, "default", "no")  # type: ignore[arg-type]
