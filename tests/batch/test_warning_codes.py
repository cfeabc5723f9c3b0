"""Awa recognizes a warning by its code, and the user's code gets plain strings."""

import copy
import pickle
from uuid import uuid4

import pytest

from awa import Fleet
from awa.batch.continuing.continuation import preview_continuation
from awa.batch.previewing.outline import outline
from awa.batch.previewing.preview import preview
from awa.batch.undoing.undo import preview_undo
from awa.core.query.advising import remarks
from awa.core.warning_codes import Code, Coded, Mention, code_of, reworded
from tests.batch.kinds.states import fail
from tests.batch.kit import WORK, add_jobs, operate

SLOW = {"queue": "slow"}
BY_ARGUMENT = {"kind": "work", "args_contains": {}}


def types_of_warnings(result):
    parts = [result, *result.get("databases", {}).values()]
    return {type(warning) for part in parts for warning in part.get("warnings", ())}


@pytest.mark.parametrize(
    "change",
    [
        lambda warning: remarks.by_database({"eu": [warning], "us": []})[0],
        lambda warning: pickle.loads(pickle.dumps(warning)),
        copy.deepcopy,
    ],
)
def test_warning_keeps_its_code_and_operation(change):
    warning = Coded(Code.OVERLAP, "To see it: awa bulk list", (Mention(uuid4(), "the move"),))
    changed = change(warning)
    assert (changed.code, changed.mentions) == (warning.code, warning.mentions)


async def test_every_warning_of_a_preview_has_a_code(conn, client, runner):
    await fail(conn, 1)
    await add_jobs(conn, 3)
    await client.pause_queue("default")
    move = (await operate(conn, runner, "move_queue", SLOW, WORK, max_jobs=1))["id"]
    await client.submit_batch_operation("set_priority", {"priority": 1}, WORK)
    previews = [
        await preview(conn, "cancel", BY_ARGUMENT, {}),
        await preview(conn, "discard", {"kind": "wrok"}, {}),
        await preview(conn, "rerun", WORK, {}),
        await preview(conn, "move_queue", WORK, SLOW),
        await preview_undo(conn, move),
        await preview_continuation(conn, move),
    ]
    for summary in previews:
        assert summary["warnings"]
        assert [text for text in summary["warnings"] if code_of(text) is None] == []


async def test_outline_places_a_warning_whatever_its_wording(conn):
    await add_jobs(conn, 1)
    summary = await preview(conn, "discard", WORK, {})
    summary["warnings"] = [reworded(text, code_of(text).name) for text in summary["warnings"]]
    shown = outline(summary)
    assert [note.text for note in shown.left_out] == ["ONLY_OTHER_STATES"]
    assert Code.ONLY_OTHER_STATES not in [note.code for note in shown.warnings]


async def test_client_returns_warnings_as_plain_strings(conn, client, runner):
    await add_jobs(conn, 2)
    await client.pause_queue("default")
    move = (await operate(conn, runner, "move_queue", SLOW, WORK, max_jobs=1))["id"]
    results = [
        await client.preview_batch_operation("move_queue", SLOW, WORK),
        await client.preview_undo_batch_operation(move),
        await client.preview_continue_batch_operation(move),
        await client.preview_rule("move_queue", SLOW, WORK),
        await client.bulk.move_queue(WORK, queue="slow", preview=True),
        await client.bulk.undo(move, preview=True),
        await client.bulk.cancel(BY_ARGUMENT),
        await client.create_rule("hold", {}, BY_ARGUMENT, reason="busy"),
    ]
    assert [types_of_warnings(result) for result in results] == [{str}] * len(results)


async def test_fleet_returns_the_warnings_of_its_parts_as_plain_strings(
    conn, database_url, second_url
):
    await add_jobs(conn, 1)
    async with Fleet({"eu": database_url, "us": second_url}) as fleet:
        summary = await fleet.bulk.erase(WORK, preview=True)
    assert summary["databases"]["eu"]["warnings"]
    assert types_of_warnings(summary) == {str}
