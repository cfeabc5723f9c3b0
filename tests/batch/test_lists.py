"""Operations select jobs by a list, and report the values that matched nothing."""

from typing import Any

import orjson
import pytest
from psycopg.types.json import Jsonb

from awa.batch.preview.counting import list_reports
from awa.batch.preview.preview import preview
from awa.batch.request.records import read
from awa.batch.run import retention
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.core.db import run
from awa.core.engine.inserting.enqueue import enqueue_many
from awa.core.errors import Conflict, TooSlow, ValidationError
from awa.core.query.advising import listed_jobs
from awa.core.query.filter import JobFilter
from awa.core.query.finding.walk import list_jobs
from awa.core.query.listed import key_of, with_named_ids
from awa.core.query.searching import search, search_text
from awa.rules.defining.actions import Rule
from tests.batch.kit import Conn, claim_jobs, operate, run_to_end, value
from tests.conftest import Connect
from tests.fixtures.engine import new_job

FILLERS = [f"x{number}" for number in range(100)]  # make a list long enough to be stored
both_lengths = pytest.mark.parametrize("more", [[], FILLERS], ids=["short", "long"])


async def add_orders(conn: Conn, *orders: str, queue: str = "default") -> list[int]:
    """Enqueue a job for each JSON text."""
    jobs = [new_job("ship", f'{{"order": {{"id": {order}}}}}', queue) for order in orders]
    return [job.job_id for job in await enqueue_many(conn, jobs)]


def listing(*values: Any) -> dict[str, Any]:
    return {"args_in": {"path": "order.id", "values": list(values)}}


@both_lengths
async def test_numbers_equal_their_text_and_leading_zeros_count(
    conn: Conn, runner: Runner, more: list[str]
) -> None:
    wanted = await add_orders(conn, "17", '"17"', "17.0", '"17.0"', "1.7e1", '"007"', '"1.10"')
    await add_orders(conn, '"017"', "7", '"1.1"', "[17]", "null", '"\\u0000"', "1e999999")
    given = listing(17.0, "007", "1.10", *more)
    listed = await list_jobs(conn, JobFilter.parse(given), limit=100)
    assert sorted(job.id for job in listed) == wanted
    seen = await preview(conn, "cancel", given, {})
    assert [job["id"] for job in seen["sample"]] == wanted
    given["args_in"]["values"].reverse()
    done = await operate(conn, runner, "cancel", {}, given, plan_token=seen["plan_token"])
    items, _ = await read.items_page(conn, done["id"], outcome="processed")
    assert [item["job_id"] for item in items] == wanted


async def test_python_and_sql_compare_the_same_text(conn: Conn) -> None:
    for one in (17, -3.0, 0.5, 1e-7, 1e15, -0.0, "17.00", "-0.0", "017.0", "17.", "1e3", "٣.0"):
        assert await value(conn, "SELECT awa.list_key(%s)", Jsonb(one)) == key_of(one)


@both_lengths
async def test_report_separates_values_without_a_job_from_values_with_ineligible_jobs(
    conn: Conn, runner: Runner, more: list[str]
) -> None:
    await add_orders(conn, "1", "2", "3", "2", "4")
    await claim_jobs(conn, "default", 2)
    given = listing(1, 2, 3, 4, 9, *more) | {"state": "available"}
    seen = await preview(conn, "set_priority", given, {"priority": 1})
    report = {"path": "order.id", "no_job": ["9", *more], "not_eligible": ["1"], "unchecked": []}
    assert seen["unmatched"] == report
    assert sum(" value" in warning for warning in seen["warnings"]) == 2
    operation = await submit(conn, "set_priority", given, {"priority": 1})
    with pytest.raises(Conflict):
        await list_reports.of_operation(conn, operation["id"])
    await claim_jobs(conn, "default", 1)  # after the submission
    await run_to_end(runner)
    assert await list_reports.of_operation(conn, operation["id"]) == report | {
        "not_eligible": ["1", "3"]
    }


@pytest.mark.parametrize("is_stored", [False, True])
async def test_unmatched_ids_are_reported(conn: Conn, runner: Runner, is_stored: bool) -> None:
    running, waiting, _ = await add_orders(conn, "1", "2", "3")
    await claim_jobs(conn, "default", 1)
    given: dict[str, Any] = {"ids": [running, waiting, 999]}
    if is_stored:
        stored = {"path": "", "values": Jsonb(given["ids"])}
        given = {"ids_in": await run.value(conn, "awa.store_list", stored)}
    spec = {"priority": 1}
    report = {"path": None, "no_job": ["999"], "not_eligible": [str(running)], "unchecked": []}
    assert (await preview(conn, "set_priority", given, spec))["unmatched"] == report
    done = await operate(conn, runner, "set_priority", spec, given)
    assert (done["processed"], await list_reports.of_operation(conn, done["id"])) == (1, report)


async def test_a_slow_search_does_not_claim_that_there_is_no_job(
    conn: Conn, monkeypatch: pytest.MonkeyPatch
) -> None:
    def too_slow(*_: Any, **__: Any) -> None:
        raise TooSlow("too slow")

    monkeypatch.setattr(listed_jobs, "bounded", too_slow)
    report = (await preview(conn, "cancel", listing(1), {}))["unmatched"]
    assert (report["no_job"], report["unchecked"]) == ([], ["1"])


@both_lengths
async def test_a_job_whose_value_changed_after_the_scan_is_skipped(
    conn: Conn, runner: Runner, more: list[str]
) -> None:
    jobs = [new_job("ship", '{"order": {"id": 1}}', run_at="2100-01-01T00:00:00Z")] * 2
    changed, _ = await enqueue_many(conn, jobs)
    operation = await submit(conn, "cancel", listing(1, *more), {})
    while (await read.get(conn, operation["id"]))["state"] != "running":
        await runner.step()
    await conn.execute(
        "UPDATE awa.deferred_jobs SET args = '{}' WHERE job_id = %s", [changed.job_id]
    )
    await run_to_end(runner)
    totals = (await read.get(conn, operation["id"]))["totals"]
    assert totals == {"processed": {"changed": 1}, "skipped": {"filter_drift": 1}}


@both_lengths
async def test_hold_jobs_holds_only_the_listed_jobs(conn: Conn, more: list[str]) -> None:
    _, other = await add_orders(conn, "1", "2")
    await submit(conn, "cancel", listing("1", *more), {}, hold_jobs=True)
    claimed = await claim_jobs(conn, "default", 5) + await claim_jobs(conn, "default", 5)
    assert [job.job_id for job in claimed] == [other]


@pytest.mark.parametrize(
    "given", [listing(*range(1, 2_001)), {"ids": list(range(1, 2_001))}], ids=["values", "ids"]
)
async def test_an_operation_shows_a_long_list_by_a_name_that_selects_the_same_jobs(
    conn: Conn, given: dict[str, Any]
) -> None:
    await add_orders(conn, "1", "2")
    first = await submit(conn, "cancel", given, {}, idempotency_key="once")
    assert (await submit(conn, "cancel", given, {}, idempotency_key="once"))["id"] == first["id"]
    (listed,), _ = await read.operations_page(conn)
    assert listed["filter"] == first["filter"]
    shown = with_named_ids(first["filter"])
    assert len(orjson.dumps(shown)) < 100
    assert "2,000 given" in search_text.sentence(shown)
    again = search.parse(search_text.write(shown), now=first["submitted_at"]).filter
    assert (await preview(conn, "cancel", again, {}))["total_matched"] == 2


async def test_an_erased_list_has_no_report(conn: Conn, runner: Runner) -> None:
    await add_orders(conn, "1")
    done = await operate(conn, runner, "erase", {}, listing(1, 2, *FILLERS), reason="request")
    assert await value(conn, "SELECT count(*) FROM awa.unmatched_values") == 0
    with pytest.raises(Conflict, match="erased"):
        await list_reports.of_operation(conn, done["id"])


async def test_sql_submits_a_list(conn: Conn, runner: Runner) -> None:
    await add_orders(conn, "1", "500")
    await conn.execute(
        "INSERT INTO awa.batch_operation_kinds VALUES ('cancel') ON CONFLICT DO NOTHING"
    )
    call = "SELECT awa.submit_batch_operation('cancel', %s, '{}', idempotency_key => 'once')"
    first, second = [await value(conn, call, Jsonb(listing(*range(200)))) for _ in range(2)]
    await run_to_end(runner)
    assert (first, (await read.get(conn, first))["processed"]) == (second, 1)


async def test_a_list_is_deleted_with_its_last_operation(conn: Conn, runner: Runner) -> None:
    kept = "SELECT (SELECT count(*) FROM awa.list_values), count(*) FROM awa.unmatched_values"
    first, second = [await operate(conn, runner, "cancel", {}, listing(0, *FILLERS)) for _ in "ab"]
    for operation, left in (first, (101, 101)), (second, (0, 0)):
        await conn.execute("DELETE FROM awa.batch_operations WHERE id = %s", [operation["id"]])
        assert await (await conn.execute(kept)).fetchone() == left
    for call in preview, submit:
        with pytest.raises(ValidationError, match="no such list"):
            await call(conn, "cancel", first["filter"], {})


async def test_an_unused_list_expires_unless_a_submission_is_open(
    conn: Conn, connect: Connect
) -> None:
    names = [
        await run.value(conn, "awa.store_list", {"path": "", "values": Jsonb([job_id])})
        for job_id in (1, 2)
    ]
    await conn.execute("UPDATE awa.lists SET used_at = now() - interval '2 days'")
    other = await connect()
    async with other.transaction():
        await submit(other, "cancel", {"ids_in": names[0]}, {})
        await retention.delete_expired(conn)
    await retention.delete_expired(conn)
    assert await value(conn, "SELECT array_agg(list) FROM awa.list_values") == names[:1]


@pytest.mark.parametrize(
    "args_in",
    [
        [1],
        {"path": "a"},
        {"path": "a..b", "values": [1]},
        {"path": "items[*]", "values": [1]},
        {"path": "a", "values": "secret"},
        {"path": "a", "values": [True]},
        {"path": "a", "values": [None]},
        {"path": "a", "values": [float("nan")]},
        {"path": "a", "values": ["secret\0"]},
        {"path": "a", "values": range(100_001)},
        {"path": "a", "list": "secret"},
    ],
)
def test_an_invalid_list_is_refused_without_repeating_it(args_in: Any) -> None:
    with pytest.raises(ValidationError, match="args_in") as refused:
        JobFilter.parse({"args_in": args_in})
    assert "secret" not in str(refused.value)


def test_rules_refuse_long_and_stored_lists() -> None:
    for given in {"values": range(101)}, {"values": []}, {"list": f"3-{'a' * 24}"}:
        with pytest.raises(ValidationError, match="1 to 100 values"):
            Rule.parse("hold", {}, {"args_in": {"path": "n", **given}})


async def test_programs_get_a_long_list_of_ids_back_and_pages_get_its_name(client, console) -> None:
    ids = list(range(100_001, 102_001))
    operation = await client.submit_batch_operation("cancel", {}, filter={"ids": ids})
    assert (await client.get_batch_operation(operation["id"]))["filter"] == {"ids": ids}
    for path in ("/operations", f"/operations/{operation['id']}"):
        assert "101500" not in (await console.client.get(path)).text
