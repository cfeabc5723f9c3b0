"""The table has no gap, and previews, chunks, rules and single changes follow it."""

import logging
import re
from datetime import UTC, datetime, timedelta
from functools import reduce
from operator import or_
from pathlib import Path

import pytest

import awa
from awa.batch import KINDS, Effect
from awa.batch.kinds.undo import Undo
from awa.batch.preview.preview import preview
from awa.batch.request import consequence_counts as count
from awa.batch.request.consequences.change import cases_of
from awa.batch.request.consequences.table import TABLE
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo
from awa.core.query.ties import COLUMNS, HARMLESS_KEYS, TIES
from awa.rules.defining.actions import ACTIONS
from awa.testing import drain
from tests.batch.kinds.states import end
from tests.batch.kit import add_jobs, add_scheduled, check_sums, operate, run_to_end, undone, value
from tests.fixtures.waiting import eventually
from tests.rules import kit as rules

WORK = {"kind": "work"}
# These aren't in a job's metadata: attributes of Python objects, and markers inside values.
NOT_METADATA = (
    "cursors error event fields nul omitted original report reported signature stand_in stored type"
    " backend backends cursor_class handle nested opened pools thread"
)


def said(seen):
    return [(each["tie"], each["jobs"], each["skip_reason"]) for each in seen["consequences"]]


def test_every_tie_has_one_cell_for_each_effect():
    assert TABLE.keys() == TIES.keys()
    for tie, row in TABLE.items():
        assert (reduce(or_, row), sum(map(len, row))) == (~Effect.NONE, len(Effect)), tie


def test_every_kind_undo_and_action_has_an_effect():
    undos = [
        Undo(operation_id="0" * 32, op_kind=name) for name, kind in KINDS.items() if kind.undoable
    ]
    effects = [kind.effect for kind in (*KINDS.values(), *ACTIONS.values())]
    assert all([*effects, *(undo.effects for undo in undos)])


def test_every_kind_describes_the_new_values_that_ties_read():
    for name, kind in KINDS.items():
        changed = kind.changes.columns & COLUMNS.keys() - {"id", "attempt", "errors"}
        assert changed <= kind.after.keys(), name


def test_every_key_that_awa_writes_is_a_tie_or_harmless():
    files = [p for p in Path(awa.__file__).parent.rglob("*") if p.suffix in (".py", ".sql")]
    written = {key for path in files for key in re.findall(r"\b_awa_[a-z_]+", path.read_text())}
    written -= {f"_awa_{name}" for name in NOT_METADATA.split()}
    assert written == {key for tie in TIES.values() for key in tie.keys} | HARMLESS_KEYS.keys()


def test_skips_that_chunks_enforce_without_a_hint_read_only_the_job():
    for applied in cases_of(~Effect.NONE):
        if applied.is_in_skip_reason:
            assert re.search(r"\b[nk]\.", applied.when) is None


@pytest.mark.parametrize("op_kind", [name for name in KINDS if name != "signal"])  # it skips them
async def test_preview_of_jobs_without_ties_counts_no_case(conn, op_kind, monkeypatch):
    await add_jobs(conn, 2, args={"product": 1})
    monkeypatch.setattr(count, "_read", None)
    assert said(await preview(conn, op_kind, WORK, KINDS[op_kind].example())) == []


async def test_retry_skips_duplicates_unless_they_are_selected(conn, runner):
    _, first, _ = await add_jobs(conn, 3)
    await operate(conn, runner, "dedupe", {"per": "kind"}, WORK)
    for search in (WORK, WORK | {"state": "cancelled"}):
        seen = await preview(conn, "retry", search, {})
        assert (said(seen), seen["sample"]) == ([("duplicate", 2, "duplicate")], [])
    done = await operate(conn, runner, "retry", {}, WORK, plan_token=None)
    assert done["totals"] == {"skipped": {"duplicate": 2}}
    for search in ({"ids": [first]}, {"ties": ["duplicate"]}):
        assert ("duplicate", 1, None) in said(await preview(conn, "retry", search, {}))
        assert (await operate(conn, runner, "retry", {}, search))["processed"] == 1


async def test_plan_with_many_skipped_jobs_has_not_drifted(conn, runner):
    await add_jobs(conn, 500)
    await operate(conn, runner, "dedupe", {"per": "kind"}, WORK)
    token = (await preview(conn, "retry", WORK, {}))["plan_token"]
    assert (await operate(conn, runner, "retry", {}, WORK, plan_token=token))["skipped"] == 499


async def test_chunk_skips_a_job_that_got_its_tie_after_the_scan(conn, runner):
    _, duplicate = await add_scheduled(conn, 2)
    begun = await submit(conn, "dedupe", WORK, {"per": "kind"})
    while not await value(conn, "SELECT count(*) FROM awa.batch_operation_items"):
        await runner.step()
    tie = "UPDATE awa.deferred_jobs SET metadata = '{\"_awa_callback\": 1}' WHERE job_id = %s"
    await conn.execute(tie, [duplicate])
    await run_to_end(runner)
    done = await check_sums(conn, begun["id"])
    assert done["totals"] == {"skipped": {"no_longer_duplicate": 1}}


async def test_duplicate_is_shown_with_the_job_that_is_kept(conn):
    kept, duplicate = await add_jobs(conn, 2, args={"n": 1, "password": "hunter2"})
    (job,) = (await preview(conn, "dedupe", WORK, {"per": "arg:n"}))["sample"]
    assert (job["id"], job["kept"]["id"], job["kept"]["args"]) == (duplicate, kept, job["args"])


async def test_move_skips_only_the_jobs_that_leave_their_hold(world):
    await add_jobs(world.conn, 2, queue="a")
    await add_scheduled(world.conn, 1, queue="a")
    await add_jobs(world.conn, 4, queue="a", tags=["stays"])
    await rules.create(world, "hold", queue="a")
    await rules.create(world, "hold", tag="stays")
    assert said(await preview(world.conn, "move_queue", WORK, {"queue": "b"})) == [
        ("held", 3, "held")
    ]
    assert said(await preview(world.conn, "set_priority", WORK, {"priority": 1})) == []


async def test_edit_warns_about_jobs_that_a_limit_has_parked(world):
    await add_jobs(world.conn, 3, tags=["acme"])
    await rules.create(world, "limit", {"max_running": 1}, tag="acme")
    assert len(await rules.take(world)) == 1
    seen = await preview(world.conn, "remove_tags", WORK, {"tags": ["acme"]})
    assert said(seen) == [("held", 2, None)]


async def test_move_warns_about_later_jobs_that_leave_a_limit(world):
    await add_scheduled(world.conn, 2, queue="a")
    await rules.create(world, "limit", {"max_running": 1}, queue="a")
    (warning,) = (await preview(world.conn, "move_queue", WORK, {"queue": "b"}))["consequences"]
    assert (warning["jobs"], "limit" in warning["text"], warning["without"]) == (2, True, None)
    assert said(await preview(world.conn, "set_priority", WORK, {"priority": 1})) == []


async def test_move_into_a_cancel_rule_is_announced(world):
    await add_jobs(world.conn, 2)
    rule = await rules.create(world, "cancel", queue="b")
    (warning,) = (await preview(world.conn, "move_queue", WORK, {"queue": "b"}))["consequences"]
    assert (warning["jobs"], str(rule) in warning["text"], warning["without"]) == (2, True, None)


async def test_count_from_a_sample_says_so(world, monkeypatch):
    monkeypatch.setattr(count, "SAMPLE_MAX_JOBS", 100)
    await add_jobs(world.conn, 1_000, queue="a")
    await rules.create(world, "hold", queue="a")
    seen = await preview(world.conn, "move_queue", WORK, {"queue": "b"})
    (warning,) = seen["consequences"]
    assert (warning["is_estimate"], "about" in warning["text"]) == (True, True)
    assert 600 < warning["jobs"] <= 1_000


async def test_fleet_adds_up_the_jobs_of_a_warning(two):
    async with awa.Fleet(two.urls) as fleet:
        for name, jobs in (("eu", 1), ("us", 2)):
            await fleet.insert_many([{}] * jobs, kind="work", queue="a", database=name)
        await fleet.create_rule("hold", {}, {"queue": "a"})
        seen = await fleet.preview_batch_operation("move_queue", {"queue": "b"}, WORK)
    assert said(seen) == [("held", 3, "held")]
    assert sum("release" in text for text in seen["warnings"]) == 1
    assert said(seen["databases"]["us"]) == [("held", 2, "held")]


@pytest.mark.parametrize(
    ("search", "is_spared"),
    [
        ({"tag": "shop"}, True),
        ({"queue": "default"}, True),
        (WORK, False),
        ({"ties": ["compensation"]}, False),
    ],
)
async def test_cancel_rule_spares_compensations_unless_it_names_them(world, search, is_spared):
    refund = "SELECT awa.enqueue('work', tags => '{shop}', metadata => '{\"_awa_compensates\": 1}')"
    (job,) = await world.fetch(refund)
    seen = await rules.service.preview(rules.on(world.conn), "cancel", {}, search)
    assert said(seen) == [("compensation", 1, "compensation" if is_spared else None)]
    await rules.create(world, "cancel", **search)
    await rules.serve(world)
    assert await rules.take_ids(world) == ([job] if is_spared else [])


async def test_rule_cannot_depend_on_holds(world):
    with pytest.raises(awa.ValidationError, match="whether rules hold"):
        await rules.service.preview(rules.on(world.conn), "hold", {}, {"ties_none": ["held"]})


async def test_operation_that_holds_its_jobs_can_leave_out_a_tie(world, runner):
    await add_jobs(world.conn, 2, tags=["held"])
    await add_jobs(world.conn, 3)
    await rules.create(world, "hold", tag="held")
    await submit(world.conn, "cancel", WORK | {"ties_none": ["held"]}, {}, hold_jobs=True)
    assert await rules.take(world) == []
    await run_to_end(runner)
    assert await world.fetch("SELECT count(*) FROM awa.jobs WHERE state = 'cancelled'") == (3,)


@pytest.mark.parametrize("add", [add_jobs, add_scheduled])
@pytest.mark.parametrize(("action", "spec"), [("set_priority", {"priority": 1}), ("cancel", {})])
async def test_undone_rule_does_not_block_an_earlier_undo(world, runner, add, action, spec):
    await add(world.conn, 2)
    move = await operate(world.conn, runner, "move_queue", {"queue": "wrong"}, WORK)
    rule = await rules.create(world, action, spec, **WORK)
    await rules.serve(world)
    await rules.end(world, rule)
    await rules.serve(world)
    assert (await undone(world.conn, runner, {"id": rule}))["processed"] == 2
    assert (await undone(world.conn, runner, move))["processed"] == 2


async def test_change_of_a_single_job_logs_its_consequences(database_url, caplog):
    async with awa.AsyncClient(database_url) as client:
        held = await client.insert({}, kind="work", queue="a")
        later = await client.insert({}, kind="k", run_at=datetime.now(UTC) + timedelta(days=30))
        await client.create_rule("hold", {}, {"queue": "a"})
        await client.cancel(later.id)
        with caplog.at_level(logging.WARNING):
            await client.move_job(held.id, "default")
            await client.retry(later.id)
    assert ("releases 1 job" in caplog.text, "runs 1 job early" in caplog.text) == (True, True)


async def test_spread_past_the_expiry_is_announced(conn):
    await conn.execute("""SELECT awa.enqueue('work', metadata => '{"_awa_expires": 600}')""")
    for spread_s, expected in ((60, []), (7_200, [("expiring", 1, None)])):
        spec = {"shift_seconds": 1, "spread_seconds": spread_s}
        assert said(await preview(conn, "reschedule", WORK, spec)) == expected


async def test_stopping_the_job_that_a_dedupe_has_kept_is_announced(conn, runner):
    (first,) = await add_jobs(conn, 1)
    await operate(conn, runner, "cancel", {}, WORK)
    retry = await operate(conn, runner, "retry", {}, {"ids": [first]})
    await add_jobs(conn, 1)
    dedupe = await operate(conn, runner, "dedupe", {"per": "kind"}, WORK)
    for seen in (await preview_undo(conn, retry["id"]), await preview(conn, "cancel", WORK, {})):
        assert said(seen) == [("duplicate", 1, None)]
    await undone(conn, runner, dedupe)
    assert said(await preview(conn, "cancel", WORK, {})) == []


async def test_dedupe_of_equal_delayed_calls_has_no_warning(conn):
    call = """SELECT awa.enqueue('work', run_at => now() + '1 h', metadata => '{"_awa_expires": 9000}')"""
    await conn.execute(call)
    await conn.execute(call)
    assert (await preview(conn, "dedupe", WORK, {"per": "kind"}))["warnings"] == []


async def test_edit_of_a_debounced_call_and_retry_after_errbacks_are_announced(database_url, conn):
    async with awa.AsyncClient(database_url) as client:

        @client.task(kind="index", debounce=awa.Debounce(key="p-{n}", seconds=600))
        async def index(n: int): ...

        @client.task(dict, kind="work")
        async def work(job):
            raise awa.TerminalError("declined")

        await index.enqueue(7)
        canvas = {"secret_canvas": '{"errbacks":[{"task":"refund"}]}'}
        await client.insert({}, kind="work", metadata={"celery": {"_call": canvas}})
        await drain(client)
    edit = await preview(conn, "edit_args", {"kind": "index"}, {"set": {"n": 8}})
    assert said(edit) == [("debounced", 1, None)]
    assert said(await preview(conn, "retry", WORK, {})) == [("chained", 1, None)]


async def test_retry_after_on_failed_is_announced(database_url, conn):
    async with awa.AsyncClient(database_url) as client:

        async def decline(job):
            raise awa.TerminalError("declined")

        client.task(dict, kind="work", on_failed=lambda job: None)(decline)
        client.task(dict, kind="plain")(decline)
        for kind in ("work", "plain"):
            await client.insert({}, kind=kind)
        await client.start([("default", 1)])
        failed = "SELECT count(*) = 2 FROM awa.jobs WHERE state = 'failed'"
        await eventually(lambda: value(conn, failed))
    assert said(await preview(conn, "retry", WORK, {})) == [("compensation", 1, None)]
    assert said(await preview(conn, "retry", {"kind": "plain"}, {})) == []


@pytest.mark.parametrize("op_kind", ["retry", "retry_from_dlq", "rerun"])
async def test_spread_that_removes_an_expiry_is_announced(conn, runner, op_kind):
    await conn.execute("""SELECT awa.enqueue('work', metadata => '{"_awa_expires": 3600}')""")
    await end(conn, "default", "completed" if op_kind == "rerun" else "failed")
    if op_kind == "retry_from_dlq":
        await operate(conn, runner, "move_to_dlq", {}, WORK)
    for spread_s, expected in ((60, []), (7_200, [("expiring", 1, None)])):
        assert said(await preview(conn, op_kind, WORK, {"spread_seconds": spread_s})) == expected


async def test_postponed_debounced_call_is_announced(database_url, conn):
    async with awa.AsyncClient(database_url) as client:

        @client.task(kind="work", debounce=awa.Debounce(key="p-{n}", seconds=600))
        async def index(n: int): ...

        await index.enqueue(7)
    for shift_s, expected in ((-60, [("later", 1, None)]), (86_400, [("debounced", 1, None)])):
        assert said(await preview(conn, "reschedule", WORK, {"shift_seconds": shift_s})) == expected
