"""A preview names the operations that have yet to change its jobs, if the two conflict."""

from datetime import UTC, datetime, timedelta

import pytest

from awa.batch.preview.advice import overlaps
from awa.batch.preview.preview import preview
from awa.batch.report.progress import operation_status
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo, undo
from awa.core.db import run
from awa.core.warning_codes import mentions_of
from awa.jobs.change import cancel_job
from tests.batch.kinds.states import fail
from tests.batch.kit import WORK, add_jobs, jobs_by, operate, run_to_end
from tests.batch.ordering import LIMIT, confirmed, delayed, finish, now, stalled
from tests.fixtures.engine import World

pytestmark = pytest.mark.storage

SOURCE = "batch/preview/advice/overlap_words.py"
MOVE = ("move_queue", WORK, {"queue": "slow"})
URGENT = ("move_queue", WORK, {"queue": "urgent"})
CANCEL = ("cancel", WORK, {})
RETRY = ("retry", WORK, {})
QUEUE = {"queue": "default"}


def naming(operation, summary):
    return [
        text
        for text in summary["warnings"]
        if operation["id"] in [named.id for named in mentions_of(text)]
    ]


async def add_retryable(conn, count, **more):
    world = await World.on(conn)
    ids = await add_jobs(conn, count, **more)
    await world.finish(await world.claim(limit=count), "retried", delay_s=3600.0)
    return ids


@pytest.mark.parametrize("state", ["pending", "running"])
@pytest.mark.parametrize("how", ["search", "preview", "undo"])
async def test_preview_names_only_an_operation_on_the_same_jobs(conn, runner, how, state):
    await add_jobs(conn, 2, tags=["ada", "both"])
    await add_jobs(conn, 2, tags=["bob"])
    request = ("move_queue", {"tag": "ada"}, {"queue": "slow"})
    other = await (confirmed if how == "preview" else submit)(conn, *request, actor="grace")
    if how == "undo":
        await run_to_end(runner)
        other = await undo(conn, other["id"], actor="grace")
    await delayed(conn, runner, other, state)
    queues = {"queue": "slow" if how == "undo" else "default"}
    (warning,) = naming(other, await preview(conn, "cancel", queues | {"tag": "both"}, {}))
    assert "grace" in warning
    assert not naming(other, await preview(conn, "cancel", queues | {"tag": "bob"}, {}))


@pytest.mark.parametrize("own_request", [URGENT, CANCEL, LIMIT], ids=lambda request: request[0])
async def test_operation_that_only_has_to_wait_gets_no_warning(conn, runner, own_request):
    await add_jobs(conn, 2)
    other = await stalled(conn, runner, *MOVE, state="running")
    assert not naming(other, await preview(conn, *own_request))


async def test_preview_of_an_undo_names_the_other_operation(conn, runner):
    await add_jobs(conn, 2)
    done = await operate(conn, runner, "set_priority", {"priority": 1}, WORK)
    other = await stalled(conn, runner, "set_priority", WORK, {"priority": 3}, state="running")
    assert naming(other, await preview_undo(conn, done["id"]))


async def test_suggested_pause_lets_a_move_go_first_and_last(conn, runner, follow):
    ids = await add_jobs(conn, 2)
    await add_jobs(conn, 1, kind="other")
    other = await stalled(conn, runner, *MOVE, state="running")
    urgent = ("move_queue", WORK | QUEUE, {"queue": "urgent"})
    (warning,) = naming(other, await preview(conn, *urgent))
    await confirmed(conn, *urgent)
    await follow(warning, source=SOURCE, changes=ids, add=(), runner=runner)
    await control.resume(conn, other["id"])
    await finish(conn, runner, other)
    assert await jobs_by(conn, "queue") == {"urgent": 2, "default": 1}


@pytest.mark.parametrize(
    ("request_", "is_scheduled", "is_overwritten"),
    [(LIMIT, False, True), (MOVE, False, False), (MOVE, True, True)],
)
async def test_preview_says_whether_its_change_can_be_overwritten(
    conn, request_, is_scheduled, is_overwritten
):
    await add_jobs(conn, 1)
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    other = await submit(conn, *request_, not_before=tomorrow if is_scheduled else None)
    await control.pause(conn, other["id"])
    warnings = naming(other, await preview(conn, *request_))
    assert ("overwritten" in str(warnings)) == is_overwritten


async def test_cancellation_warns_about_failed_jobs_that_a_retry_will_start(conn, runner, follow):
    await fail(conn, 2)
    retry = await stalled(conn, runner, *RETRY, state="running")
    assert not naming(retry, await preview(conn, "cancel", {"tag": "other"}, {}))
    (warning,) = naming(retry, await preview(conn, *CANCEL))
    await follow(warning, source=SOURCE, changes=(), add=(), runner=runner)
    assert (await now(conn, retry))["state"] == "cancelled"


async def test_jobs_that_the_retry_will_skip_cause_no_warning(conn, runner):
    (job_id,) = await add_retryable(conn, 1)
    retry = await stalled(conn, runner, *RETRY, state="running")
    await cancel_job(conn, job_id)
    assert not naming(retry, await preview(conn, *CANCEL))


async def test_advice_for_a_retry_spares_the_jobs_of_a_running_cancellation(conn, runner):
    fraud, _ = await add_retryable(conn, 2)
    cancel = await stalled(conn, runner, "cancel", {"ids": [fraud]}, {}, state="running")
    (warning,) = naming(cancel, await preview(conn, *RETRY))
    term = f"-operation:{str(cancel['id'])[:8]}"
    assert term in warning
    await confirmed(
        conn, "retry", WORK | {"exclude": [{"operation_id": str(cancel["id"])[:8]}]}, {}
    )
    await run_to_end(runner)
    await finish(conn, runner, cancel)
    assert await jobs_by(conn, "state") == {"cancelled": 1, "available": 1}


async def test_slow_comparison_is_reported_and_spares_the_preview(conn, runner, monkeypatch):
    await add_jobs(conn, 2)
    other = await stalled(conn, runner, *LIMIT, state="running")
    await control.pause(conn, other["id"])
    rows_of = run.rows_of

    async def slow(own, statement, params=None):
        if params and params.get("id") == other["id"]:
            await rows_of(own, "SELECT pg_sleep(60)", None)
        return await rows_of(own, statement, params)

    monkeypatch.setattr(overlaps, "COMPARISON_MAX_S", 0.05)
    monkeypatch.setattr(run, "rows_of", slow)
    summary = await preview(conn, *LIMIT)
    assert summary["total_matched"] == 2
    assert "couldn't check" in naming(other, summary)[0]


async def test_preview_names_a_limited_number_of_operations(conn):
    await add_jobs(conn, 1)
    others = [await submit(conn, *MOVE) for _ in range(overlaps.NAMED_MAX_OPERATIONS + 1)]
    summary = await preview(conn, "cancel", QUEUE, {})
    assert sum(len(naming(other, summary)) for other in others) == overlaps.NAMED_MAX_OPERATIONS
    assert overlaps.MORE in summary["warnings"]


async def test_cancellation_says_that_an_earlier_move_takes_its_jobs_away(conn):
    await add_jobs(conn, 1)
    move = await submit(conn, *MOVE)
    (warning,) = naming(move, await preview(conn, "cancel", {"queue": "default"}, {}))
    assert "taken out of the search" in warning


async def test_waiting_retry_is_not_advised_to_pass_a_cancellation(conn, runner):
    await add_retryable(conn, 1)
    cancel = await stalled(conn, runner, *CANCEL, state="running")
    retry = await confirmed(conn, *RETRY)
    await run_to_end(runner)
    status = operation_status(await now(conn, retry), now=datetime.now(UTC), led=True)
    assert str(cancel["id"]) in status.held
    assert "go first" not in status.held
