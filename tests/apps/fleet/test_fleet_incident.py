"""An operation is stopped, continued and undone in a fleet, while its workers run."""

from collections import Counter

import awa
from tests.apps.fleet.conftest import Line, fill
from tests.apps.fleet.operations import MAIL, by_database
from tests.fixtures.waiting import eventually

JOBS = 40


async def changed_by(fleet: awa.Fleet, operation: dict) -> set[int]:
    done = await fleet.wait_batch_operation(operation["id"])
    assert done["total_matched"] == sum(
        done[name] for name in ("processed", "skipped", "errored", "pending")
    )
    items = await fleet.list_batch_operation_items(done["id"], outcome="processed")
    assert len(items) == done["processed"]
    return {item["job_id"] for item in items}


async def test_reports_of_an_incident_agree_with_the_handlers(fleet: awa.Fleet) -> None:
    runs: Counter[int] = Counter()
    is_down = True

    @fleet.task(kind="charge", queue="mail", max_attempts=1)
    async def charge(job: awa.Job) -> None:
        runs[job.id] += 1
        if is_down:
            raise ConnectionError("the provider is down")

    async def count(state: str) -> int:
        return len(await fleet.list_jobs(state=state, limit=2 * JOBS))

    async def has(state: str, jobs: int) -> bool:
        return await count(state) == jobs

    tags = {}
    for n in range(JOBS):
        tag, database = "ab"[n % 2], ("eu", "us")[n // 2 % 2]
        job = await fleet.insert(
            {}, kind="charge", queue="mail", max_attempts=1, tags=[tag], database=database
        )
        tags[job.id] = tag
    await fleet.start(["mail"])
    await eventually(lambda: has("failed", JOBS))
    is_down = False

    first = await fleet.submit_batch_operation(
        "retry", {}, MAIL, max_rows_per_second=1, max_jobs=20, reason="it is back"
    )
    await eventually(lambda: count("completed"))
    await fleet.cancel_batch_operation(first["id"])
    retried = await changed_by(fleet, first)
    await eventually(lambda: has("completed", len(retried)))
    assert {job for job, n in runs.items() if n == 2} == retried

    await fleet.pause_queue("mail")
    plan = await fleet.preview_continue_batch_operation(first["id"])
    rest = await fleet.continue_batch_operation(first["id"], plan_token=plan["plan_token"])
    assert (rest["max_rows_per_second"], rest["reason"]) == (1, "it is back")
    assert set(by_database(rest, "continues").values()) == {first["id"]}
    await fleet.change_batch_operation(rest["id"], max_rows_per_second=None)
    others = await changed_by(fleet, rest)
    assert (others, plan["total_matched"]) == (tags.keys() - retried, len(others))

    undo = await fleet.undo_batch_operation(rest["id"], {"tag": "a"})
    assert str(first["id"]) in " ".join(undo["warnings"])
    restored = await changed_by(fleet, undo)
    assert restored == {job for job in others if tags[job] == "a"}
    await fleet.resume_queue("mail")
    await eventually(lambda: has("completed", JOBS - len(restored)))
    assert runs == {job: 1 if job in restored else 2 for job in tags}
    assert await count("failed") == len(restored)


async def test_missing_parts_of_a_rest_and_an_undo_keep_their_jobs(
    fleet: awa.Fleet, line: Line
) -> None:
    await fill(fleet, eu=4, us=4)
    await fleet.start()
    first = await fleet.submit_batch_operation("add_tags", {"tags": ["x"]}, MAIL, max_jobs=2)
    await changed_by(fleet, first)

    async def in_two_rounds(submit) -> dict:
        line.cut()
        operation = await submit()
        line.repair()
        assert operation["missing"] == ["us"]

        async def completed() -> bool:
            try:
                return not (await fleet.submit_missing_parts(operation["id"]))["missing"]
            except awa.DatabaseError:  # the pool still had a broken connection
                return False

        await eventually(completed)
        return await fleet.wait_batch_operation(operation["id"])

    rest = await in_two_rounds(lambda: fleet.continue_batch_operation(first["id"]))
    assert by_database(rest, "processed") == {"eu": 3, "us": 3}
    last = {"args_contains": {"n": 3}}
    undo = await in_two_rounds(lambda: fleet.undo_batch_operation(rest["id"], last))
    assert by_database(undo, "total_matched") == {"eu": 1, "us": 1}
