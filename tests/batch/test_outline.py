"""A preview ends with its warnings and its summary, in the terminal and in the console."""

import asyncio
import re
from io import StringIO

import pytest

from awa.batch.cli.preview import preview_page
from awa.batch.kinds import KINDS
from awa.batch.preview.outline import outline, with_fixed_search
from awa.batch.preview.preview import preview
from awa.batch.request import wording
from awa.batch.submit import control
from awa.batch.submit.continuation import preview_continuation
from awa.batch.submit.undo import preview_undo
from awa.core.warning_codes import Code
from awa.dead_letters import service as dead_letters
from awa.toolkit.cli.output import Output
from tests.batch.kit import WORK, add_jobs, add_scheduled, operate, undone
from tests.fixtures.failures import fail

NEW = "/operations/new"
DESTINATIONS = [
    (name, field)
    for name, kind in KINDS.items()
    for field in ("queue", "kind")
    if field in kind.model_fields
]


@pytest.mark.parametrize(("op_kind", "field"), DESTINATIONS)
def test_summary_says_that_jobs_move_to_a_destination(op_kind, field):
    assert re.search(r"moved? to .*there", wording.prediction(op_kind, {field: "there"}))


def test_terminal_shows_the_details_and_then_the_warnings_and_the_summary(awa):
    for queue in ("a", "a", "b"):
        awa("enqueue", "--kind", "k", "--queue", queue)
    awa("queue", "pause", "b")
    out = awa("bulk", "move", "kind:k", "--to", "b", "--preview").out
    parts = ("First jobs", "1 job already has", "is paused", "2 jobs would be moved from a to b.")
    places = [out.index(part) for part in parts]
    assert places == sorted(places)


async def test_console_shows_the_details_and_then_the_warnings_and_the_summary(console, conn):
    await add_jobs(conn, 2, queue="a")
    await add_jobs(conn, 1, queue="b")
    page = await console.get(f"{NEW}?q=kind:work&op_kind=move_queue&move_queue.queue=b&check=1")
    parts = ("Kind and", "1 job already has", "has no worker", "2 jobs will be", "Move 2 jobs")
    places = [page.one(id="check").text.index(part) for part in parts]
    assert places == sorted(places)


async def test_remark_is_outside_the_warnings_but_stays_in_the_list(console, conn, client, runner):
    await add_jobs(conn, 2)
    move = await operate(conn, runner, "move_queue", {"queue": "slow"}, WORK, max_jobs=1)
    await client.pause_queue("default")
    await control.hold_all(conn, reason="incident")
    for step, read in (("undo", preview_undo), ("continue", preview_continuation)):
        seen = await read(conn, move["id"])
        remark = seen["warnings"][-1]
        assert (remark.code, "froze all operations" in remark) == (Code.REMARK, True)
        page = await console.get(f"/operations/{move['id']}/{step}")
        assert remark in page.one(id="remarks").text
        assert remark not in page.one(id="warnings").text
        before, _, after = (
            Output(file=StringIO()).as_text(preview_page(seen)).partition("Warnings:")
        )
        assert ("froze all" in before, "paused" in after) == (True, True)
        assert " would be " in after.strip().splitlines()[-1]


async def test_running_and_already_cancelled_jobs_are_remarks(conn, runner, world):
    await add_jobs(conn, 2, tags=["acme"])
    await operate(conn, runner, "cancel", {}, {"tag": "acme"})
    await add_jobs(conn, 2)
    await world.claim(1)
    shown = outline(await preview(conn, "cancel", WORK, {}))
    remarks = " ".join(note.text for note in shown.remarks)
    assert ("1 job may finish" in remarks, "also selects 2 jobs" in remarks) == (True, True)
    assert shown.warnings == []
    second = await operate(conn, runner, "cancel", {}, WORK)
    assert "cancellation of 2 jobs" in str(outline(await preview_undo(conn, second["id"])).remarks)


async def test_undo_that_can_change_the_order_of_a_key_is_a_warning(conn, client, runner):
    await client.insert({}, kind="work", ordering_key="acme")
    move = await operate(conn, runner, "move_queue", {"queue": "slow"}, WORK)
    shown = outline(await preview_undo(conn, move["id"]))
    assert shown.remarks == []
    assert Code.EFFECT_OF_KIND in [note.code for note in shown.warnings]


async def test_changes_are_grouped_and_those_without_an_undo_are_set_apart(console):
    page = await console.get(NEW)
    groups = {
        group.one("legend").text: {radio.attributes["value"] for radio in group.all(type="radio")}
        for group in page.all(class_="op-group")
    }
    offered = {name: kind for name, kind in KINDS.items() if not kind.source.letters}
    assert sorted(name for names in groups.values() for name in names) == sorted(offered)
    assert groups["Can't be undone"] == {name for name in offered if not KINDS[name].undoable}
    assert (groups["Stop"], groups["Run again"]) == ({"cancel", "dedupe"}, {"retry", "rerun"})


@pytest.mark.parametrize(
    ("op_kind", "word", "other"),
    [("cancel", "3 failed", "3 in dead letters"), ("discard", "3 in dead letters", "3 failed")],
)
async def test_page_has_one_word_for_the_same_jobs(console, world, op_kind, word, other):
    await dead_letters.enable(world.conn, "default", enabled=True)
    await fail(world, 3, "no", "failed")
    page = await console.get(NEW, q="queue:default", op_kind=op_kind, check="1")
    assert word in page.one(id="which").text
    assert word in page.one(id="left-out").text
    assert not page.says(other)
    letters = await console.get(NEW, q="queue:default", op_kind="purge_dlq", check="1")
    assert "failed" not in letters.one(class_="op-sample").text


async def test_ended_operation_names_the_listed_values_that_changed_nothing(console, conn, runner):
    await add_jobs(conn, 1, args={"order": 17})
    listed = {"args_in": {"path": "order", "values": ["17", "404"]}}
    operation = await operate(conn, runner, "cancel", {}, listed)
    page = await console.get(f"/operations/{operation['id']}")
    assert "No job for 1 value: 404." in page.one(**{"data-part": "gates"}).text
    assert "Changed" in page.one(class_="op-accounts").text
    assert not re.search("processed", page.text, re.IGNORECASE)

    await undone(conn, runner, operation)
    listed["args_in"]["values"] = ["17"]
    operation = await operate(conn, runner, "cancel", {}, listed)
    assert not (await console.get(f"/operations/{operation['id']}")).says("on the list")


async def test_terminal_names_the_listed_values_that_changed_nothing(awa, conn, runner):
    async def output(*words):
        return (await asyncio.to_thread(awa, "bulk", *words)).out

    await add_jobs(conn, 1, args={"order": 17})
    listed = {"args_in": {"path": "order", "values": ["17", "404"]}}
    operation = str((await operate(conn, runner, "cancel", {}, listed))["id"])
    for command in ("show", "watch"):
        assert "No job for 1 value: 404." in await output(command, operation)
    for words in (["list"], ["show", operation], ["items", operation, "--outcome", "changed"]):
        out = await output(*words)
        assert "changed" in out.lower()
        assert not re.search("processed|DONE", out)
    item = await output("items", operation, "--outcome", "processed", "--json")
    assert '"state":"processed"' in item


async def test_preview_with_a_fixed_search_shows_each_consequence_once_and_offers_no_term(conn):
    await add_scheduled(conn, 2)
    seen = await preview(conn, "reschedule", {"kind": "work"}, {"run_at": "2020-01-01T00:00:00Z"})
    (consequence,) = seen["consequences"]
    assert consequence["without"] in str(seen["warnings"])
    fixed = with_fixed_search(seen)
    assert consequence["without"] not in str(fixed["warnings"])
    assert sum(consequence["text"] in note.text for note in outline(fixed).warnings) == 1
