"""A job that runs during an edit is changed if its attempt fails soon."""

from datetime import UTC, datetime

import pytest

from awa import ValidationError
from awa.batch.preview.preview import preview
from awa.batch.run import chunk
from awa.batch.submit.submit import submit
from awa.core.support.waiting import Backoff
from tests.batch.kit import LATER, WORK, check_sums, operate, run_to_end, undone, value

pytestmark = pytest.mark.storage

OLD = ("work", {"bucket": "old"}, 1)
EDITS = {
    "edit_args": ({"set": {"bucket": "new"}}, ("work", {"bucket": "new"}, 1)),
    "set_kind": ({"kind": "renamed"}, ("renamed", {"bucket": "old"}, 1)),
    "set_concurrency": ({"limit": 3}, ("work", {"bucket": "old"}, 3)),
}
SET = EDITS["edit_args"][0]
CURSOR_PASS = "SELECT coalesce(cursor ->> 'pass', '1')::int FROM awa.batch_operations"


@pytest.fixture
async def job(world):
    await world.enqueue_keyed(kind="work", args_json='{"bucket":"old"}')
    (claimed,) = await world.claim()
    return claimed


async def values(world):
    return await world.fetch("SELECT kind, args, concurrency_limit FROM awa.deferred_jobs")


async def wait_for_the_attempt(conn, runner):
    while await value(conn, CURSOR_PASS) < 3:
        assert await runner.step(now=datetime.now(UTC) + LATER)


@pytest.mark.parametrize("op_kind", EDITS)
@pytest.mark.parametrize("has_plan", [False, True])
async def test_retry_has_the_change_and_an_undo_takes_it_back(
    conn, runner, world, job, *, op_kind, has_plan
):
    spec, changed = EDITS[op_kind]
    seen = await preview(conn, op_kind, WORK, spec)
    assert (seen["total_matched"], seen["noop"], seen["ineligible"]) == (1, 0, {})
    token = seen["plan_token"] if has_plan else None
    begun = await submit(conn, op_kind, WORK, spec, plan_token=token)
    await wait_for_the_attempt(conn, runner)
    await world.finish([job], "retried", delay_s=60.0)
    await run_to_end(runner)
    done = await check_sums(conn, begun["id"])
    assert (done["processed"], done["remaining"], await values(world)) == (1, {}, changed)
    await undone(conn, runner, done)
    assert await values(world) == OLD


@pytest.mark.parametrize("search", [WORK, WORK | {"states": ["available", "running"]}, None])
async def test_retry_that_is_due_at_once_waits_for_its_change(conn, runner, world, job, search):
    await submit(conn, "edit_args", search or {"ids": [job.job_id]}, SET)
    await wait_for_the_attempt(conn, runner)
    await world.finish([job], "retried", delay_s=0.0)
    await world.promote()
    assert await world.claim() == []
    await run_to_end(runner)
    assert (await world.job(job.job_id))["args"] == {"bucket": "new"}


@pytest.mark.parametrize(
    ("outcome", "totals"),
    [("completed", {"skipped": {"finished": 1}}), ("failed", {"processed": {"changed": 1}})],
)
async def test_job_that_ends_is_changed_only_if_it_failed(
    conn, runner, world, job, *, outcome, totals
):
    begun = await submit(conn, "edit_args", WORK, SET)
    await wait_for_the_attempt(conn, runner)
    await world.finish([job], outcome)
    await run_to_end(runner)
    assert (await check_sums(conn, begun["id"]))["totals"] == totals


@pytest.mark.usefixtures("job")
async def test_long_attempt_is_skipped_after_about_30_seconds(conn, runner):
    done = await operate(conn, runner, "edit_args", SET, WORK)
    assert (done["totals"], done["remaining"]) == ({"skipped": {"claimed": 1}}, {"running": 1})
    pauses = Backoff(chunk.PASS_WAIT_S, chunk.PASS_WAIT_MAX_S)
    assert 30 <= sum(map(pauses.after, range(await value(conn, CURSOR_PASS) - 2))) < 35


@pytest.mark.usefixtures("job")
@pytest.mark.parametrize(
    ("op_kind", "spec", "noops"),
    [
        ("edit_args", {"set": {"bucket": "old"}}, 1),
        ("set_kind", {"kind": "work"}, 1),
        ("set_concurrency", {"limit": 1}, 1),
        ("move_queue", {"queue": "other"}, 0),
        ("set_priority", {"priority": 1}, 0),
    ],
)
async def test_nothing_waits_for_a_job_that_it_would_not_change(conn, runner, op_kind, spec, noops):
    assert (await preview(conn, op_kind, WORK, spec))["noop"] == noops
    done = await operate(conn, runner, op_kind, spec, WORK)
    assert done["totals"] == ({"skipped": {"noop": 1}} if noops else {})
    assert await value(conn, CURSOR_PASS) <= 2


async def test_search_for_running_jobs_alone_is_refused(conn):
    with pytest.raises(ValidationError, match="can't change running jobs"):
        await submit(conn, "edit_args", {"state": "running"}, SET)
