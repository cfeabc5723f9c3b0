"""The kind `dedupe`: which jobs are duplicates, which one is kept, and its undo."""

import pytest

from awa.batch.preview.preview import preview
from awa.batch.request import approval
from awa.batch.request.records import read
from awa.batch.submit.submit import submit
from awa.core.engine.inserting.enqueue import enqueue_many
from awa.core.errors import Forbidden, ValidationError
from awa.core.query.redaction.masking import DEFAULT_MASK, masking
from tests.batch.kinds.states import jobs_in_every_state
from tests.batch.kit import (
    add_jobs,
    add_scheduled,
    check_sums,
    operate,
    pictures,
    run_to_end,
    undone,
    value,
)
from tests.fixtures.engine import World, new_job
from tests.rules import kit as rules

pytestmark = pytest.mark.usefixtures("no_failed_chunks")

WORK, QUEUE = {"kind": "work"}, {"queue": "default"}
PER = {"per": "arg:n"}


async def add(conn, *texts, kind="work", **options):
    jobs = await enqueue_many(conn, [new_job(kind, text, **options) for text in texts])
    return [job.job_id for job in jobs]


async def cancelled(conn):
    return await value(
        conn, "SELECT ARRAY(SELECT id FROM awa.jobs WHERE state = 'cancelled' ORDER BY 1)"
    )


@pytest.mark.parametrize("keep", ["oldest", "newest"])
async def test_one_job_of_each_value_is_kept_across_chunks(conn, runner, keep):
    ids = await add(conn, *[f'{{"n": {n % 70}}}' for n in range(280)])
    kept, others = (ids[:70], ids[70:]) if keep == "oldest" else (ids[-70:], ids[:-70])
    before, spec = await pictures(conn), PER | {"keep": keep}
    seen = await preview(conn, "dedupe", WORK, spec)
    assert (seen["total_matched"], seen["noop"], seen["warnings"]) == (210, 0, [])
    assert [job["id"] for job in seen["sample"]] == others[:10]
    done = await operate(conn, runner, "dedupe", spec, WORK, plan_token=seen["plan_token"])
    assert await cancelled(conn) == others
    assert (await read.items_page(conn, done["id"]))[0][0]["before"]["duplicate_of"] == kept[0]
    error = await value(conn, "SELECT errors -> -1 FROM awa.jobs WHERE id = %s", others[0])
    assert error["error"] == f"duplicate of job {kept[0]}"
    assert (await preview(conn, "dedupe", WORK, spec))["total_matched"] == 0
    await undone(conn, runner, done)
    assert await pictures(conn) == before


async def test_only_waiting_jobs_are_compared(conn, runner):
    ids = await jobs_in_every_state(conn, {"n": 1})
    await operate(conn, runner, "dedupe", PER, WORK)
    assert await cancelled(conn) == [ids["cancelled"], ids["available"], ids["scheduled"]]


async def test_jobs_without_the_value_and_jobs_of_other_kinds_are_no_duplicates(conn, runner):
    await add(conn, *["{}", '{"n": null}', '{"n": {}}', '{"n": [1]}', "[]", '{"n": ""}'] * 2)
    await add(conn, '{"n": 1}', '{"n": "A"}', kind="other")
    *_, twin = await add(conn, '{"n": 1}', '{"n": "a"}', '{"n": "A"}', '{"x": 2, "n": 1.0}')
    differing, lacking = (await preview(conn, "dedupe", QUEUE, PER))["warnings"]
    assert "arguments of 1 job differ" in differing
    assert "12 jobs without a value for arg:n" in lacking
    await operate(conn, runner, "dedupe", PER, QUEUE)
    assert await cancelled(conn) == [twin]


async def test_all_arguments_are_compared_in_any_order(conn, runner):
    *_, twin = await add(conn, '{"a": 1, "b": [2]}', '{"a": 1, "b": [3]}', '{"b":[2],"a":1}')
    with masking(DEFAULT_MASK, searchable=False), pytest.raises(Forbidden):
        await preview(conn, "dedupe", WORK, {"per": "args"})
    await operate(conn, runner, "dedupe", {"per": "args"}, WORK)
    assert await cancelled(conn) == [twin]


async def test_preview_warns_if_the_kept_job_is_due_at_another_time(conn):
    await add_scheduled(conn, 1, args={"n": 1})
    await add_jobs(conn, 1, args={"n": 1}, queue="other")
    (later,) = (await preview(conn, "dedupe", WORK, PER))["warnings"]
    assert "due later" in later
    (earlier,) = (await preview(conn, "dedupe", WORK, PER | {"keep": "newest"}))["warnings"]
    assert "due earlier" in earlier


async def test_all_tags_of_the_name_have_to_be_the_same(conn, runner):
    tags = [["o:1"], ["o:1", "o:2"], ["order:1"], ["order:1"], ["x", "o:2", "o:1"], ["o:1", "y"]]
    ids = [(await add(conn, "{}", tags=job_tags))[0] for job_tags in tags]
    labelled = WORK | {"ties": ["labelled"]}
    await operate(conn, runner, "dedupe", {"per": "tag:o"}, labelled)
    assert await cancelled(conn) == ids[-2:]
    await operate(conn, runner, "dedupe", {"per": "kind"}, labelled)
    assert await cancelled(conn) == ids[1:]


@pytest.mark.parametrize(
    "metadata",
    [
        '{"_awa_parent": 7}',
        '{"_awa_awaits": true}',
        '{"celery": {"group": "g"}}',
        '{"_awa_expires": "2020-01-01T00:00:00Z"}',
    ],
)
async def test_jobs_that_no_other_can_replace_are_neither_kept_nor_cancelled(
    conn, runner, metadata
):
    first, _, twin, last = await add_jobs(conn, 4, args={"n": 1})
    mark = "UPDATE awa.ready_entries SET metadata = %s WHERE job_id IN (%s, %s)"
    await conn.execute(mark, [metadata, first, last])
    (warning,) = (await preview(conn, "dedupe", WORK, PER))["warnings"]
    assert "2 jobs that no other job can replace" in warning
    await operate(conn, runner, "dedupe", PER, WORK)
    assert await cancelled(conn) == [twin]


async def test_only_the_selected_jobs_are_compared(conn, runner):
    ids = await add_jobs(conn, 3, args={"n": 1})
    await operate(conn, runner, "dedupe", PER, {"ids": ids[1:]})
    assert await cancelled(conn) == ids[2:]
    others = await add_jobs(conn, 2, args={"n": 2})
    listed = {"args_in": {"path": "n", "values": [2]}}
    assert (await preview(conn, "dedupe", listed, PER))["total_matched"] == 1
    await operate(conn, runner, "dedupe", PER, listed)
    assert await cancelled(conn) == [ids[2], others[1]]


async def test_limits_plans_and_approvals_count_the_duplicates(conn, runner):
    await add(conn, *[f'{{"n": {n}}}' for n in range(10, 30)])
    ids = await add_jobs(conn, 4, args={"n": 1})
    await approval.set_policy(conn, more_than=5)
    await operate(conn, runner, "dedupe", PER, WORK, max_jobs=1)
    assert await cancelled(conn) == ids[1:2]
    seen = await preview(conn, "dedupe", WORK, PER)
    await add_jobs(conn, 1, args={"n": 1})
    done = await operate(conn, runner, "dedupe", PER, WORK, plan_token=seen["plan_token"])
    assert (await cancelled(conn), done["arrived_later"]) == (ids[1:], 1)
    await add_jobs(conn, 5, args={"n": 1})
    request = (await submit(conn, "dedupe", WORK, PER))["approval"]
    assert (request["state"], request["jobs"]) == ("requested", 6)


async def test_held_operation_lets_only_the_kept_job_start(conn, runner):
    world = await World.on(conn)
    ids = await add_jobs(conn, 3, args={"n": 1})
    async with conn.transaction():  # so that it doesn't wait for workers to confirm the hold
        begun = await submit(conn, "dedupe", WORK, PER, hold_jobs=True)
    assert await rules.take_ids(world) == []
    await run_to_end(runner)
    assert (await check_sums(conn, begun["id"]))["processed"] == 2
    await rules.serve(world)
    assert await rules.take_ids(world) == ids[:1]


async def test_kept_job_gets_the_permit_of_its_cancelled_duplicate(conn, runner):
    world = await World.on(conn)
    ids = await world.enqueue_keyed(3)
    await operate(conn, runner, "dedupe", {"per": "kind", "keep": "newest"}, QUEUE)
    assert await world.claim_ids() == ids[-1:]


async def test_only_admins_compare_hidden_values(conn):
    await add_jobs(conn, 2, args={"login": {"password": "hunter2"}})
    spec = {"per": "arg:login.password"}
    with masking(DEFAULT_MASK, searchable=False):
        for call in (preview, submit):
            with pytest.raises(Forbidden):
                await call(conn, "dedupe", WORK, spec)
    with masking(DEFAULT_MASK, searchable=True):
        seen = await preview(conn, "dedupe", WORK, spec)
    assert (seen["total_matched"], "hunter2" in str(seen)) == (1, False)
    await add_jobs(conn, 1, args={"login": {"password": "a guess"}})
    for is_admin in (True, False):
        with masking(DEFAULT_MASK, searchable=is_admin):
            seen = await preview(conn, "dedupe", WORK, {"per": "kind"})
        assert bool(seen["warnings"]) == is_admin


async def test_invalid_specs_and_trials_are_refused(conn):
    for spec in ({}, {"per": "product"}, {"per": "arg:"}, PER | {"keep": "first"}):
        with pytest.raises(ValidationError, match=r"per|keep"):
            await submit(conn, "dedupe", WORK, spec)
    with pytest.raises(ValidationError, match="trial"):
        await submit(conn, "dedupe", WORK, PER, trial={"jobs": 5})
