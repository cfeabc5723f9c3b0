"""The kind `rerun`: one linked copy for each completed job, its keys, and the undo."""

from datetime import UTC, datetime, timedelta

import pytest

from awa.batch.preview.preview import preview
from awa.batch.request import wording
from awa.batch.request.records import read
from awa.batch.request.records.later_outcomes import since
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo
from awa.core.db.pool import Pool
from awa.core.errors import AwaError
from tests.batch.kinds.states import end, jobs_in_every_state
from tests.batch.kit import (
    Conn,
    add_jobs,
    check_sums,
    claim_jobs,
    new_runner,
    operate,
    pictures,
    rows,
    run_to_end,
    undone,
    value,
)

WORK = {"kind": "work"}
COPIES = "SELECT * FROM awa.jobs WHERE metadata ? '_awa_rerun_of' ORDER BY id"


async def completed(conn: Conn, count: int, **options: object) -> list[int]:
    ids = []
    for _ in range(count):
        ids += await add_jobs(conn, 1, **options)
        await end(conn, "default", "completed")
    return ids


@pytest.mark.parametrize("by_id", [False, True])
async def test_completed_jobs_get_a_linked_copy_and_stay_as_they_are(
    conn: Conn, runner: Runner, by_id: bool
) -> None:
    options = {"tags": ["acme"], "metadata": {"by": "ada"}, "max_attempts": 7, "priority": 3}
    ids = await jobs_in_every_state(conn, {"n": 1}, **options)
    before, where = await pictures(conn), {"ids": list(ids.values())} if by_id else WORK
    seen = await preview(conn, "rerun", where, {"queue": "again"})
    done = await operate(
        conn, runner, "rerun", {"queue": "again"}, where, plan_token=seen["plan_token"]
    )
    assert (seen["total_matched"], done["totals"]) == (2, {"processed": {"changed": 2}})
    assert (await pictures(conn))[:-2] == before
    copies = await rows(conn, COPIES)
    assert copies[0]["metadata"] == {"by": "ada", "_awa_rerun_of": ids["completed"]}
    assert copies[1]["metadata"]["_awa_rerun_of"] == ids["recorded"]
    for copy in copies:
        same = [copy[name] for name in ("args", "tags", "max_attempts", "priority", "attempt")]
        assert same == [{"n": 1}, ["acme"], 7, 3, 0]
    items = await read.items(conn, done["id"], 0, 1_000, with_jobs=True)
    assert [item["before"]["copy_id"] for item in items] == [copy["id"] for copy in copies]
    assert {item["job_state"] for item in items} == {"available"}
    assert len(await claim_jobs(conn, "again", 1)) == 1
    fates = (await since(conn, done["id"])).jobs
    assert (fates["completed"].jobs, fates["waiting"].jobs + fates["running"].jobs) == (0, 2)


async def test_jobs_are_selected_by_their_end_and_spread(conn: Conn, runner: Runner) -> None:
    await completed(conn, 1)
    where = {"queue": "default", "finalized_at_gte": datetime.now(UTC)}
    ids = await completed(conn, 3)
    await operate(conn, runner, "rerun", {"spread_seconds": 300, "priority": 1}, where)
    copies = await rows(conn, COPIES)
    assert [copy["metadata"]["_awa_rerun_of"] for copy in copies] == ids
    assert [copy["state"] for copy in copies] == ["available", "scheduled", "scheduled"]
    assert copies[2]["run_at"] - copies[1]["run_at"] == timedelta(seconds=100)


async def test_a_repeated_chunk_copies_no_job_twice(conn: Conn, pool: Pool) -> None:
    ids = await completed(conn, 3)
    await conn.execute(
        "CREATE SEQUENCE tries; CREATE FUNCTION fail_once() RETURNS trigger LANGUAGE plpgsql AS $$"
        "BEGIN IF nextval('public.tries') = 1 THEN RAISE 'busy' USING ERRCODE = '40001'; END IF;"
        "RETURN new; END $$; CREATE TRIGGER fail BEFORE INSERT ON awa.batch_operation_totals "
        "FOR EACH ROW EXECUTE FUNCTION fail_once()"
    )
    operation = await submit(conn, "rerun", WORK, {})
    for _ in range(2):  # the second runner takes over
        try:
            await run_to_end(await new_runner(conn, pool))
        except AwaError as error:
            assert "busy" in str(error)  # noqa: PT017
    assert await value(conn, "SELECT last_value FROM tries") == 2
    assert (await check_sums(conn, operation["id"]))["processed"] == 3
    assert [copy["metadata"]["_awa_rerun_of"] for copy in await rows(conn, COPIES)] == ids


async def test_undo_cancels_the_copies_that_have_not_started(conn: Conn, runner: Runner) -> None:
    await completed(conn, 5)
    done = await operate(conn, runner, "rerun", {}, WORK)
    for outcome in ("completed", "retried", "running"):
        await end(conn, "default", outcome)
    seen = await preview_undo(conn, done["id"])
    reasons = {"finished": 1, "changed_since": 1, "claimed": 1}
    assert (seen["total_matched"], seen["ineligible"]) == (2, reasons)
    back = await undone(conn, runner, done, plan_token=seen["plan_token"])
    assert back["totals"] == {"processed": {"changed": 2}, "skipped": reasons}
    assert "cancelled" in wording.headline(back)
    assert [copy["state"] for copy in await rows(conn, COPIES)][3:] == ["cancelled"] * 2
    assert (await undone(conn, runner, done))["total_matched"] == 3
    await undone(conn, runner, back)
    assert [copy["state"] for copy in await rows(conn, COPIES)][3:] == ["available"] * 2


async def test_copies_need_their_unique_key(conn: Conn, runner: Runner) -> None:
    await completed(conn, 2, args={"n": 1}, unique_opts={"by_args": True})
    (holder,) = await completed(conn, 1, args={"n": 2}, unique_opts={"by_period": 10**8})
    holders = "SELECT ARRAY(SELECT job_id FROM awa.unique_keys ORDER BY 1)"
    done = await operate(conn, runner, "rerun", {}, WORK)
    assert done["totals"] == {"processed": {"changed": 2}, "errored": {"unique_conflict": 1}}
    copies = [copy["id"] for copy in await rows(conn, COPIES)]
    assert await value(conn, holders) == copies
    (refused,), _ = await read.items_page(conn, done["id"], outcome="errored")
    assert str(copies[0]) in refused["error"]
    await undone(conn, runner, done)
    assert await value(conn, holders) == [holder]


async def test_copies_keep_their_concurrency_and_ordering_keys(conn: Conn, runner: Runner) -> None:
    await conn.execute("INSERT INTO awa.queue_meta (queue, enqueue_shards) VALUES ('default', 8)")
    await completed(conn, 3, concurrency_key="acme", concurrency_limit=1, ordering_key="acme")
    await operate(conn, runner, "rerun", {}, WORK)
    assert await value(conn, "SELECT count(DISTINCT enqueue_shard) FROM awa.jobs") == 1
    first, *_ = await rows(conn, COPIES)
    assert [job.job_id for job in await claim_jobs(conn, "default", 5)] == [first["id"]]
