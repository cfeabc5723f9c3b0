"""Awa recognizes a warning by its code, and the user's code gets plain strings."""

import asyncio
import copy
import pickle
from uuid import uuid4

import pytest

from awa import Fleet
from awa.batch.preview.preview import preview
from awa.batch.submit.continuation import preview_continuation
from awa.batch.submit.undo import preview_undo
from awa.core.command import Command
from awa.core.query.advising import remarks
from awa.core.warning_codes import Code, Coded, Mention, code_of, having
from tests.batch.kinds.states import fail
from tests.batch.kit import WORK, add_jobs, add_scheduled, operate
from tests.workflows.shop import open_shop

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
def test_warning_keeps_its_fields(change):
    warning = Coded(
        Code.OVERLAP, "To see it:", (Mention(uuid4(), "the move"),), Command.of("bulk", "list"), 3
    )
    changed = change(warning)
    assert changed.endswith("To see it: awa bulk list")
    for name in ("code", "mentions", "command", "jobs"):
        assert getattr(changed, name) == getattr(warning, name)


async def test_every_warning_of_a_preview_has_a_code_and_the_worst_comes_first(
    conn, client, runner
):
    await fail(conn, 1)
    await add_jobs(conn, 3)
    await client.pause_queue("default")
    move = (await operate(conn, runner, "move_queue", SLOW, WORK, max_jobs=1))["id"]
    await client.pause_queue("slow")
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
        codes = [code_of(text) for text in summary["warnings"]]
        assert None not in codes
        assert codes == sorted(codes)


async def test_every_interface_puts_the_lifted_pause_first(conn, client, api, console, awa):
    await add_jobs(conn, 2)
    await client.pause_queue("default")
    search, words = {"kinds": ["work", "wrok"]}, "kind:work,wrok"
    body = {"op_kind": "move_queue", "filter": search, "spec": SLOW}
    form = {"q": words, "op_kind": "move_queue", "move_queue.queue": "slow", "check": "1"}
    printed = await asyncio.to_thread(awa, "bulk", "move", words, "--to", "slow", "--preview")
    for text in (
        str((await client.preview_batch_operation("move_queue", SLOW, search))["warnings"]),
        str((await api.post("/api/batch-ops/preview", json=body)).json()["warnings"]),
        (await console.get("/operations/new", **form)).one(id="warnings").text,
        printed.out,
    ):
        places = [text.index(part) for part in ("paused queue", "has the kind", "does not exist")]
        assert places == sorted(places)


async def test_findings_leave_out_the_jobs_that_are_skipped(conn, runner):
    await add_scheduled(conn, 2)
    await conn.execute("""UPDATE awa.deferred_jobs SET metadata =
        jsonb_build_object('_awa_cron', jsonb_build_object('name', 'a', 'tick', now()))""")
    await operate(conn, runner, "cancel", {}, WORK)
    for search, warns in ((WORK, False), (WORK | {"state": "cancelled"}, True)):
        seen = await preview(conn, "retry", search, {})
        assert bool(having(seen["warnings"], Code.SEVERAL_TICKS)) is warns


async def test_erasure_counts_the_descendants_before_its_general_warning(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        job = await shop.started(shop.season, 3)
        *_, counted, general = (await preview(conn, "erase", {"ids": [job]}, {}))["warnings"]
    assert (counted.code, general.code) == (Code.RELATIVES, Code.EFFECT_OF_KIND)
    assert f"erases {counted.jobs} descendants" in counted


async def test_fleet_limits_a_command_to_the_database_of_its_warning(two):
    async with Fleet(two.urls) as fleet:
        await fleet["eu"].insert({}, kind="work")
        await fleet["eu"].set_cron_job("daily", "@daily", {}, kind="work")
        seen = await preview(fleet._databases, "set_kind", WORK, {"kind": "new"})
    (warning,) = seen["warnings"]
    assert warning.sentence.startswith("eu: ")
    assert str(warning.command).startswith("awa --database eu cron change")
    assert seen["databases"]["eu"]["warnings"][0].command == warning.command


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
