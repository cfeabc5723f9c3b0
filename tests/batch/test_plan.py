"""With a plan token, a submission is rejected if the jobs differ too much from the preview."""

import asyncio
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from awa.batch.preview.preview import preview
from awa.batch.request.candidates import Candidates
from awa.batch.request.plan import PlanExpired
from awa.batch.run.runner import Runner
from awa.batch.submit.drift import PlanDrifted
from awa.batch.submit.submit import submit
from awa.core.errors import Conflict, TooSlow, ValidationError
from awa.core.settings import PlanLimits
from tests.batch.kit import Conn, add_jobs, add_scheduled, claim_jobs, run_to_end, value
from tests.fixtures.plans import aged, unbounded
from tests.fixtures.refusals import details, fields

WHERE = {"kind": "work"}
SPEC = {"queue": "z"}
WAIT_S = 20.0


async def token_of(conn: Conn, where: Any = WHERE, spec: Any = SPEC, **more: Any) -> str:
    seen = await preview(conn, "move_queue", where, spec, **more)
    token = seen["plan_token"]
    assert isinstance(token, str)
    return token


async def submit_with(conn: Conn, token: str, **changed: Any) -> dict[str, Any]:
    request = {"op_kind": "move_queue", "filter": WHERE, "spec": SPEC} | changed
    return await submit(conn, **request, plan_token=token)


async def operations(conn: Conn) -> int:
    count: int = await value(conn, "SELECT count(*) FROM awa.batch_operations")
    return count


async def test_submission_with_a_plan_token_succeeds_if_nothing_changed(conn: Conn) -> None:
    await add_jobs(conn, 12, queue="a")
    operation = await submit_with(conn, await token_of(conn))
    assert (operation["state"], operation["filter"], operation["spec"]) == ("pending", WHERE, SPEC)
    events = await value(conn, "SELECT count(*) FROM awa.batch_operation_events")
    assert (await operations(conn), events) == (1, 1)


async def test_planned_operation_runs_like_any_other(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 12, queue="a")
    await submit_with(conn, await token_of(conn))
    await run_to_end(runner)
    assert await value(conn, "SELECT count(*) FROM awa.jobs WHERE queue = 'z'") == 12


@unbounded
async def test_plan_with_more_jobs_than_counted_is_rejected_with_the_differences(
    conn: Conn,
) -> None:
    await add_jobs(conn, 200, queue="a")
    await add_jobs(conn, 50, queue="b")
    token = await token_of(conn)
    await add_jobs(conn, 30, queue="b")
    await add_scheduled(conn, 5, queue="c")
    with pytest.raises(PlanDrifted) as refused:
        await submit_with(conn, token)
    assert refused.value.details == {
        "planned": 250,
        "now": 285,
        "difference": 35,
        "tolerance": 10,
        "planned_noop": 0,
        "now_noop": 0,
        "queues": [
            {"queue": "b", "planned": 50, "now": 80, "difference": 30},
            {"queue": "c", "planned": 0, "now": 5, "difference": 5},
        ],
        "states": [
            {"state": "available", "planned": 250, "now": 280, "difference": 30},
            {"state": "scheduled", "planned": 0, "now": 5, "difference": 5},
        ],
    }
    assert await operations(conn) == 0
    # A new preview with the present numbers can be submitted.
    await submit_with(conn, await token_of(conn))


async def test_plan_with_fewer_jobs_than_counted_is_accepted(conn: Conn) -> None:
    await add_jobs(conn, 100)
    token = await token_of(conn)
    await claim_jobs(conn, "default", 30)
    await submit_with(conn, token)
    assert await operations(conn) == 1


@unbounded
async def test_plan_accepts_a_difference_within_the_tolerance(conn: Conn) -> None:
    await add_jobs(conn, 100)
    token = await token_of(conn)
    await add_jobs(conn, 10)
    await submit_with(conn, token)
    await add_jobs(conn, 1)
    with pytest.raises(PlanDrifted, check=details(planned=100, now=111)):
        await submit_with(conn, token)


@unbounded
async def test_plan_of_a_few_jobs_accepts_no_increase(conn: Conn) -> None:
    await add_jobs(conn, 5)
    token = await token_of(conn)
    await add_jobs(conn, 1)
    with pytest.raises(PlanDrifted, check=details(planned=5, now=6)):
        await submit_with(conn, token)


@unbounded
async def test_tolerance_is_a_setting_of_the_submitting_process(conn: Conn) -> None:
    await add_jobs(conn, 100)
    token = await token_of(conn)
    await add_jobs(conn, 1)
    with pytest.raises(PlanDrifted):
        await submit_with(conn, token, plan_limits=PlanLimits(drift_percent=0, drift_jobs=0))
    await add_jobs(conn, 49)
    await submit_with(conn, token, plan_limits=PlanLimits(drift_percent=50))


async def test_plan_is_rejected_if_more_jobs_have_the_target_values_already(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 100)
    token = await token_of(conn)
    await submit_with(conn, token)
    await run_to_end(runner)
    with pytest.raises(PlanDrifted, check=details(planned_noop=0, now_noop=100)):
        await submit_with(conn, token)
    assert await operations(conn) == 1


@pytest.mark.parametrize(
    ("changed", "fields"),
    [
        ({"op_kind": "set_priority", "spec": {"priority": 1}}, {"op_kind", "spec"}),
        ({"filter": {"kind": "other"}}, {"filter"}),
        ({"filter": {}, "allow_all": True}, {"filter"}),
        ({"spec": {"queue": "y"}}, {"spec"}),
    ],
)
async def test_plan_token_is_rejected_for_another_operation(
    conn: Conn, changed: dict[str, Any], fields: set[str]
) -> None:
    await add_jobs(conn, 3)
    token = await token_of(conn)
    with pytest.raises(ValidationError) as refused:
        await submit_with(conn, token, **changed)
    assert {problem.field for problem in refused.value.fields} == fields
    assert await operations(conn) == 0


async def test_plan_token_does_not_replace_the_confirmation_of_an_empty_filter(conn: Conn) -> None:
    await add_jobs(conn, 3)
    token = await token_of(conn, {})
    with pytest.raises(ValidationError, check=fields("filter")):
        await submit_with(conn, token, filter={})
    await submit_with(conn, token, filter={}, allow_all=True)


async def test_altered_plan_token_is_rejected(conn: Conn) -> None:
    await add_jobs(conn, 3)
    token = await token_of(conn)
    for wrong in (token[:-4] + "AAAA", "awa1.e30.e30", ""):
        with pytest.raises(ValidationError) as refused:
            await submit_with(conn, wrong)
        assert [problem.field for problem in refused.value.fields] == ["plan_token"]
    assert await operations(conn) == 0


async def test_expired_plan_token_is_rejected(conn: Conn, database_url: str) -> None:
    await add_jobs(conn, 3)
    seen = await preview(conn, "move_queue", WHERE, SPEC)
    assert timedelta(minutes=59) < seen["plan_expires_at"] - datetime.now(UTC)
    assert seen["plan_expires_at"] - datetime.now(UTC) <= timedelta(minutes=60)
    token = aged(database_url, seen["plan_token"], timedelta(minutes=59))
    await submit_with(conn, token)
    token = aged(database_url, seen["plan_token"], timedelta(minutes=61))
    with pytest.raises(PlanExpired):
        await submit_with(conn, token)
    assert await operations(conn) == 1


async def test_lifetime_of_a_plan_token_is_a_setting_of_the_previewing_process(
    conn: Conn, database_url: str
) -> None:
    await add_jobs(conn, 3)
    token = await token_of(conn, plan_limits=PlanLimits(minutes=3))
    with pytest.raises(PlanExpired):
        await submit_with(conn, aged(database_url, token, timedelta(minutes=4)))


async def test_new_secret_invalidates_all_plan_tokens(conn: Conn) -> None:
    await add_jobs(conn, 3)
    token = await token_of(conn)
    await conn.execute("UPDATE awa.plan_secret SET secret = DEFAULT")
    with pytest.raises(ValidationError, check=fields("plan_token")):
        await submit_with(conn, token)
    await submit_with(conn, await token_of(conn))


async def test_repeated_submission_returns_the_first_operation(
    conn: Conn, database_url: str
) -> None:
    await add_jobs(conn, 3)
    token = await token_of(conn)
    first = await submit_with(conn, token, idempotency_key="k")
    await add_jobs(conn, 100)
    for again in (token, aged(database_url, token, timedelta(days=1))):
        assert (await submit_with(conn, again, idempotency_key="k"))["id"] == first["id"]
    with pytest.raises(Conflict, check=details(id=str(first["id"]))):
        await submit_with(
            conn,
            await token_of(conn, spec={"queue": "y"}),
            spec={"queue": "y"},
            idempotency_key="k",
        )
    assert await operations(conn) == 1


async def test_submission_without_a_plan_token_counts_no_jobs(
    conn: Conn, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Candidates, "read", None)
    await add_jobs(conn, 3)
    assert (await submit(conn, "move_queue", WHERE, SPEC))["state"] == "pending"


async def test_operation_is_not_submitted_if_counting_exceeds_its_time_limit(conn: Conn) -> None:
    await add_jobs(conn, 5_000)
    token = await token_of(conn)
    with pytest.raises(TooSlow, match="submitted"):
        await submit_with(conn, token, plan_max_ms=1)
    assert await operations(conn) == 0
    with pytest.raises(TooSlow, match="changed"):
        await preview(conn, "move_queue", WHERE, SPEC, max_ms=1)


async def blocked(conn: Conn, watcher: Conn) -> None:
    """Wait until the connection waits for a lock."""
    waiting = "SELECT cardinality(pg_blocking_pids(%s)) > 0"
    async with asyncio.timeout(WAIT_S):
        while True:
            if await value(watcher, waiting, conn.info.backend_pid):
                return


@unbounded
async def test_jobs_are_counted_in_the_snapshot_in_which_the_operation_is_recorded(
    conn: Conn, connect: Any
) -> None:
    await add_jobs(conn, 100)
    token = await token_of(conn)
    holder, watcher = await connect(), await connect()
    async with holder.transaction():
        # The insert of the operation must wait here. A count made before it would miss the jobs
        # enqueued meanwhile.
        await holder.execute("LOCK TABLE awa.batch_operations IN EXCLUSIVE MODE")
        submission = asyncio.create_task(submit_with(conn, token))
        await blocked(conn, watcher)
        await add_jobs(watcher, 50)
    with pytest.raises(PlanDrifted, check=details(planned=100, now=150)):
        await submission
    assert await operations(conn) == 0


async def test_preview_estimates_the_duration_and_counts_jobs_with_the_target_values(
    conn: Conn,
) -> None:
    await add_jobs(conn, 60, queue="a")
    await add_jobs(conn, 40, queue="z")
    await add_jobs(conn, 20, queue="z", priority=1)
    seen = await preview(conn, "move_queue", WHERE, SPEC)
    assert (seen["total_matched"], seen["noop"]) == (120, 60)
    assert seen["estimate"] == {"duration_s": 0.003, "rate_per_s": 20_000.0, "measured": False}
    both = await preview(conn, "move_queue", WHERE, {"queue": "z", "priority": 1})
    assert (both["total_matched"], both["noop"]) == (120, 20)
    first = await preview(conn, "set_priority", WHERE, {"priority": 1})
    assert (first["total_matched"], first["noop"]) == (120, 20)


async def test_estimate_uses_the_rate_of_the_latest_operation_of_the_same_kind(conn: Conn) -> None:
    await add_jobs(conn, 100, queue="a")
    await conn.execute(
        "INSERT INTO awa.batch_operations (op_kind, filter, spec, state, processed, started_at, "
        "finalized_at, submitted_at) "
        "SELECT kind, '{}', '{}', 'completed', jobs, now(), now() + interval '10 s', now() - ago "
        "* interval '1 min' "
        "FROM (VALUES ('move_queue', 50000, 3), ('move_queue', 80000, 5), ('move_queue', 10, 1), "
        "('set_priority', 90000, 2)) "
        "v(kind, jobs, ago)"
    )
    seen = await preview(conn, "move_queue", WHERE, SPEC)
    assert seen["estimate"] == {"duration_s": 0.02, "rate_per_s": 5_000.0, "measured": True}
    assert (await preview(conn, "cancel", WHERE, {}))["estimate"]["rate_per_s"] == 9_000
    await conn.execute(
        "INSERT INTO awa.batch_operation_events (operation_id, actor, to_state) "
        "SELECT id, 'ada', 'paused' FROM awa.batch_operations WHERE processed = 50000"
    )
    assert (await preview(conn, "move_queue", WHERE, SPEC))["estimate"]["rate_per_s"] == 8_000
