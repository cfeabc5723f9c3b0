"""A cancellation of cancelled jobs names the operation whose undo would restart them."""

import pytest

from awa import Fleet
from awa.batch.advice import already_cancelled
from awa.batch.previewing.preview import preview
from awa.batch.submitting.submit import submit
from awa.core.warning_codes import Code, having, mentions_of
from awa.jobs.change import cancel_job, retry_job
from tests.batch.kit import WORK, add_jobs, jobs_by, operate, undone

pytestmark = pytest.mark.storage

FRAUD = {"tag": "fraud"}


async def warnings(conn, search=FRAUD):
    return having((await preview(conn, "cancel", search, {}))["warnings"], Code.ALREADY_CANCELLED)


async def named(conn, search=FRAUD):
    return {other.id for text in await warnings(conn, search) for other in mentions_of(text)}


async def test_suggested_discard_keeps_the_undo_from_restarting_the_jobs(conn, runner, follow):
    await add_jobs(conn, 2)
    fraud = await add_jobs(conn, 2, tags=["fraud"])
    whole = await operate(conn, runner, "cancel", {}, WORK)
    await add_jobs(conn, 1, tags=["fraud"])
    (warning,) = await warnings(conn)
    assert whole["id"].hex[:8] in warning
    source = "batch/advice/already_cancelled.py"
    await follow(warning, source=source, changes=fraud, runner=runner)
    await undone(conn, runner, whole)
    assert await jobs_by(conn, "state") == {"available": 3}


async def test_only_the_operations_that_cancelled_matching_jobs_are_named(conn, runner):
    await add_jobs(conn, 1, tags=["honest"])
    await add_jobs(conn, 3, tags=["fraud"])
    await operate(conn, runner, "cancel", {}, {"tag": "honest"})
    assert await named(conn) == set()
    await operate(conn, runner, "set_priority", {"priority": 1}, WORK)
    dedupe = await operate(conn, runner, "dedupe", {"per": "args"}, WORK)
    rest = await operate(conn, runner, "cancel", {}, WORK)
    assert await named(conn) == {dedupe["id"], rest["id"]}
    assert await named(conn, FRAUD | {"state": "available"}) == set()


async def test_operation_is_not_named_for_a_later_cancellation(conn, runner):
    (job_id,) = await add_jobs(conn, 1, tags=["fraud"])
    await operate(conn, runner, "cancel", {}, WORK)
    await retry_job(conn, job_id)
    await cancel_job(conn, job_id)
    assert await named(conn) == set()


async def test_undo_that_has_cancelled_the_jobs_again_is_named(conn, runner):
    await add_jobs(conn, 1, tags=["fraud"])
    restored = await undone(conn, runner, await operate(conn, runner, "cancel", {}, WORK))
    again = await undone(conn, runner, restored)
    assert again["id"] in await named(conn)


async def test_slow_search_names_the_latest_cancellation(conn, runner, monkeypatch):
    async def too_slow(*_):
        return None

    await add_jobs(conn, 1, tags=["fraud"])
    whole = await operate(conn, runner, "cancel", {}, WORK)
    monkeypatch.setattr(already_cancelled, "rows_if_quick", too_slow)
    assert await named(conn) == {whole["id"]}
    assert "might" in (await warnings(conn))[0]


async def test_submission_without_a_preview_is_warned(conn, runner, database_url, second_url):
    await add_jobs(conn, 1, tags=["fraud"])
    whole = await operate(conn, runner, "cancel", {}, WORK)
    async with Fleet({"us": second_url, "eu": database_url}) as fleet:
        results = [await fleet.bulk.cancel(FRAUD), await submit(conn, "cancel", FRAUD, {})]
    for result in results:
        assert sum(whole["id"].hex[:8] in warning for warning in result["warnings"]) == 1
