"""`operation:ID` selects the jobs that an operation has changed, and its negation never more."""

import asyncio
from datetime import UTC, datetime
from io import BytesIO
from uuid import uuid4

import orjson
import psycopg
import pytest
from psycopg.types.json import Jsonb

import awa
from awa.batch import KINDS
from awa.batch.preview.preview import preview
from awa.batch.run import retention, scan
from awa.batch.submit.continuation import submit_continuation
from awa.batch.submit.submit import submit
from awa.core.fleet.gather import as_databases
from awa.core.query.filter import JobFilter
from awa.core.query.finding import count, suspects, walk
from awa.core.query.redaction.masking import Mask
from awa.jobs import fleet, listing
from awa.jobs.causes.groups import count_by
from awa.jobs.export import export_to
from tests.batch.kinds.states import end
from tests.batch.kit import (
    WORK,
    add_jobs,
    add_scheduled,
    check_sums,
    new_runner,
    operate,
    pool_of,
    rows,
    run_to_end,
    undone,
    value,
)
from tests.growth.meter import Meter
from tests.rules import kit as rules

URGENT = {"priority": 1}
DELETE = "DELETE FROM awa.batch_operations WHERE id = %s"


def of(operation):
    return {"operation_id": str(operation["id"])[:8]}


def without(operation):
    return {"exclude": [of(operation)]}


async def selected(conn, where):
    """Return the ids that a list finds, and check that the other ways to search agree."""
    jobs = await listing.jobs_for_program(conn, where, {}, limit=500, before_id=None)
    ids, job_filter, mask = sorted(job.id for job in jobs), JobFilter.parse(where), Mask.of(None)
    await export_to(as_databases(conn), file := BytesIO(), where, "ndjson")
    assert [orjson.loads(line)["id"] for line in file.getvalue().splitlines()] == ids
    for sort in ("", "kind"):
        page = await fleet.list_jobs(conn, job_filter, limit=500, cursor=None, mask=mask, sort=sort)
        assert sorted(row["id"] for row in page.rows) == ids
    assert (await count.count(conn, job_filter)).jobs == len(ids)
    assert (await count_by(conn, job_filter, "kind", mask=mask))["jobs"] == len(ids)
    return ids


async def listed(conn, operation):
    query = "SELECT job_id FROM awa.batch_operation_items WHERE operation_id = %s ORDER BY 1"
    return [row["job_id"] for row in await rows(conn, query, operation["id"])]


@pytest.fixture(params=["small", "large"])
def any_size(request, monkeypatch):
    monkeypatch.setattr(scan, "IDS_PAGE_ROWS", 2)
    if request.param == "large":
        monkeypatch.setattr(suspects, "OPERATION_FEW_JOBS", 0)
        monkeypatch.setattr(suspects, "FEW_SHARE", 0)


@pytest.mark.usefixtures("any_size")
async def test_term_selects_the_changed_jobs_of_an_operation_and_its_continuations(conn, runner):
    ids = await add_jobs(conn, 5)
    skipped = await add_jobs(conn, 1, priority=1)
    first = await operate(conn, runner, "set_priority", URGENT, WORK, max_jobs=2)
    assert await selected(conn, of(first)) == ids[:2]
    rest = await submit_continuation(conn, first["id"])
    await run_to_end(runner)
    assert await selected(conn, of(first)) == ids
    assert await selected(conn, of(rest)) == ids[2:]
    assert await selected(conn, without(first)) == skipped
    assert await selected(conn, of(first) | without(rest)) == ids[:2]
    assert await selected(conn, of(first) | {"ids": [ids[0], *skipped]}) == ids[:1]
    again = await operate(conn, runner, "set_priority", URGENT, of(first))
    assert (await listed(conn, again), await selected(conn, of(again))) == (ids, [])
    undo = await undone(conn, runner, rest, filter=of(first))
    assert await selected(conn, of(undo)) == ids[2:]


@pytest.mark.usefixtures("any_size")
async def test_term_selects_the_copies_of_a_rerun(world, conn, runner):
    originals = await add_jobs(conn, 3)
    await world.finish(await world.claim(limit=3), "completed")
    first, second = [await operate(conn, runner, "rerun", {}, WORK) for _ in range(2)]
    copies = await selected(conn, {"ties": ["copy"]})
    assert len(copies) == 6
    assert await selected(conn, of(first)) == copies[:3]
    assert await selected(conn, without(first)) == originals + copies[3:]
    assert await listed(conn, await operate(conn, runner, "cancel", {}, of(second))) == copies[3:]


@pytest.mark.parametrize("op_kind", KINDS)
async def test_every_kind_selects_the_same_jobs_as_with_their_ids(conn, runner, op_kind):
    ids, args = [], {"product": 1}
    for queue in ("completed", "failed", "retried", "available"):
        ids += (await add_jobs(conn, 2, queue=queue, args=args))[:1]
    earlier = await operate(conn, runner, "set_priority", URGENT, {"ids": ids})
    for outcome in ("completed", "failed", "retried") * 2:
        await end(conn, outcome, outcome)
    if KINDS[op_kind].source.letters:
        await operate(conn, runner, "move_to_dlq", {}, WORK)
    spec = KINDS[op_kind].example()
    by_id = await preview(conn, op_kind, {"ids": ids}, spec)
    seen = await preview(conn, op_kind, of(earlier), spec)
    for name in ("total_matched", "breakdown", "ineligible"):
        assert seen[name] == by_id[name]
    done = await operate(conn, runner, op_kind, spec, of(earlier), plan_token=seen["plan_token"])
    assert (done["state"], done["arrived_later"]) == ("completed", 0)
    assert done["filter"] == {"operation_id": str(earlier["id"])}
    assert "error" not in (done["remaining_detail"] or {})
    assert len(set(await listed(conn, done)) & set(ids)) == by_id["total_matched"] > 0


@pytest.mark.parametrize("term", [of, without])
@pytest.mark.parametrize("lost", ["unknown", "purged", "half purged", "continuation"])
async def test_operation_without_its_whole_record_is_refused(conn, runner, monkeypatch, term, lost):
    await add_jobs(conn, 3)
    first = await operate(conn, runner, "set_priority", URGENT, WORK, max_jobs=2)
    rest = await submit_continuation(conn, first["id"])
    await run_to_end(runner)
    if lost == "unknown":
        first = {"id": uuid4()}
    elif lost == "half purged":
        monkeypatch.setattr(retention, "CHUNK_ITEMS", 1)
        later = datetime(2999, 1, 1, tzinfo=UTC)
        await retention.purge_chunk(conn, later, now=later)
    else:
        await conn.execute(DELETE, [(first if lost == "purged" else rest)["id"]])
    where, reason = term(first), "no operation" if lost == "unknown" else "purged"
    for call in (preview, submit):
        with pytest.raises(awa.ValidationError, match=reason):
            await call(conn, "cancel", where, {})
    with pytest.raises(awa.ValidationError, match=reason):
        await selected(conn, where)
    with pytest.raises(psycopg.errors.InvalidParameterValue, match=reason):
        await value(conn, "SELECT awa.submit_batch_operation('cancel', %s, '{}')", Jsonb(where))
    assert await walk.read_jobs(conn, JobFilter.parse(where), 10, None) == []


@pytest.mark.parametrize("steps", range(3))
async def test_purge_after_the_submission_fails_the_operation(conn, runner, steps):
    await add_jobs(conn, 3)
    first = await operate(conn, runner, "set_priority", URGENT, WORK, max_jobs=2)
    begun = await submit(conn, "cancel", without(first), {})
    for _ in range(steps):
        await runner.step()
    await conn.execute(DELETE, [first["id"]])
    await run_to_end(runner)
    done = await check_sums(conn, begun["id"])
    assert (done["state"], done["processed"], "purged" in done["last_error"]) == ("failed", 0, True)


@pytest.mark.parametrize(
    ("term", "is_previewed", "jobs"),
    [(of, False, 250), (of, True, 100), (without, False, 1), (without, True, 1)],
)
async def test_operation_waits_for_the_one_that_it_names(conn, runner, term, is_previewed, jobs):
    await add_jobs(conn, 250)
    await add_jobs(conn, 1, kind="other")
    first = await submit(conn, "add_tags", WORK, {"tags": ["kept"]})
    while not (await check_sums(conn, first["id"]))["processed"]:
        await runner.step()
    delay = "UPDATE awa.batch_operations SET wait_until = now() + %s::interval WHERE id = %s"
    await conn.execute(delay, ["1 day", first["id"]])
    seen = await preview(conn, "cancel", term(first), {})
    assert "hasn't ended" in seen["warnings"][0]
    token = seen["plan_token"] if is_previewed else None
    begun = await submit(conn, "cancel", term(first), {}, plan_token=token)
    await run_to_end(runner)
    await conn.execute(delay, [None, first["id"]])
    await run_to_end(runner)
    assert (await check_sums(conn, begun["id"]))["processed"] == jobs


async def test_short_id_must_be_unique(conn):
    insert = "INSERT INTO awa.batch_operations (id, op_kind, filter, spec) VALUES (%s, 'cancel', '{}', '{}')"
    for digit in "01":
        await conn.execute(insert, ["abcd".ljust(32, digit)])
    with pytest.raises(awa.ValidationError, match="several operations"):
        await selected(conn, {"operation_id": "abcd"})
    assert await selected(conn, {"operation_id": "ABCD1"}) == []


@pytest.mark.parametrize("term", [of, without])
async def test_rules_refuse_the_term_and_hold_jobs_takes_it(world, conn, runner, term):
    ids = await add_jobs(conn, 3)
    first = await operate(conn, runner, "set_priority", URGENT, WORK, max_jobs=2)
    meant, others = (ids[:2], ids[2:]) if term is of else (ids[2:], ids[:2])
    with pytest.raises(awa.ValidationError, match="use an operation"):
        await rules.service.preview(rules.on(conn), "hold", {}, term(first))
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="operation_id"):
        await rules.create(world, "hold", **term(first))
    call = "SELECT awa.submit_batch_operation('cancel', %s, '{}', hold_jobs => true)"
    begun = await value(conn, call, Jsonb(term(first)))
    assert await rules.take_ids(world) == others
    await run_to_end(runner)
    done = await check_sums(conn, begun)
    assert (await listed(conn, done), str(first["id"]) in str(done["filter"])) == (meant, True)


async def test_fleet_finds_an_operation_that_only_one_database_has(two, conn, runner):
    changed, other = two.enqueue("eu"), two.enqueue("us")
    first = await operate(conn, runner, "set_priority", URGENT, {"queue": "email"})
    others = {"queue": "email"} | without(first)
    async with awa.Fleet(two.urls) as both, pool_of(two.urls["us"]) as pool:
        for where, job_id in ((of(first), changed), (others, other)):
            assert [job.id for job in await both.list_jobs(where)] == [job_id]
            assert await both.export_jobs(BytesIO(), where) == 1
            assert (await both.count_jobs(where))[0]["jobs"] == 1
        token = (await both.preview_batch_operation("cancel", {}, others))["plan_token"]
        second = await both.submit_batch_operation("cancel", {}, others, plan_token=token)
        async with pool.connection() as us:
            for each in (runner, await new_runner(us, pool)):
                await run_to_end(each)
            assert [job.id for job in await both.list_jobs(of(second))] == [other]
            await us.execute(DELETE, [second["id"]])
        with pytest.raises(awa.ValidationError, match="purged"):
            await both.list_jobs(without(second))


def test_commands_take_the_term_in_a_fleet(bare, two):
    changed, other = two.enqueue("eu"), two.enqueue("us")

    async def cancel_in_one_database():
        async with pool_of(two.urls["eu"]) as pool, pool.connection() as eu:
            return await operate(eu, await new_runner(eu, pool), "cancel", {}, {"queue": "email"})

    term = f"operation:{str(asyncio.run(cancel_in_one_database())['id'])[:8]}"
    for search, job_id in ((term, changed), (f"queue:email -{term}", other)):
        jobs = bare("--json", "job", "list", search).document["items"]
        assert [job["id"] for job in jobs] == [job_id]
    for command in ("job list", "job count", "job export", "why", "bulk retry --preview"):
        assert bare(*command.split(), term).code == 0
        assert bare(*command.split(), f"operation:{uuid4()}").code == 2


async def test_console_and_api_take_the_term(conn, runner, console, api):
    changed, _ = await add_jobs(conn, 2)
    first = await operate(conn, runner, "set_priority", URGENT, WORK, max_jobs=1)
    link = f"/jobs?q=operation%3A{first['id']}"
    assert link in (await console.get(f"/operations/{first['id']}")).html
    assert "1 job that operation" in (await console.get(link)).text
    jobs = (await api.get("/api/jobs", params=of(first))).json()["items"]
    assert [job["id"] for job in jobs] == [changed]
    unknown = f"?q=-operation:{uuid4()}"
    for path, status in (("/jobs", 422), ("/operations/new", 200)):
        assert "no operation" in (await console.get(path + unknown, status)).text
    for path in ("", "/counts", "/why"):
        assert (await api.get(f"/api/jobs{path}{unknown}")).status_code == 422


async def test_cost_follows_the_operation_and_not_the_other_jobs(world, conn, runner):
    await add_jobs(conn, 10, queue="own")
    first = await operate(conn, runner, "set_priority", URGENT, WORK)
    others = 4_000  # in each place, so many that reading a whole table is no good plan
    for outcome in ("completed", "failed"):
        await add_jobs(conn, others)
        while claimed := await world.claim(limit=1_000):
            await world.finish(claimed, outcome)
    await add_jobs(conn, others)
    await add_scheduled(conn, others)
    await operate(conn, runner, "set_priority", URGENT, {"queue": "default"})
    await conn.execute("ANALYZE")
    with (meter := Meter()).step("search"):
        await selected(conn, of(first))
        for op_kind in ("cancel", "retry", "erase"):
            await preview(conn, op_kind, of(first), {})
        await operate(conn, runner, "retry", {}, of(first))
        await operate(conn, runner, "rerun", {}, of(first))
    reads = {cost.statement: n for cost, n in meter.reads.items() if cost.unit == "rows"}
    assert {statement: n for statement, n in reads.items() if n >= others} == {}
