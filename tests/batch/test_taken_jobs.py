"""An operation that takes jobs out of a search meets a hold, a limit, a pause or a cancellation."""

import asyncio
import json
import shlex
from datetime import UTC, datetime, timedelta

import pytest
from psycopg.conninfo import conninfo_to_dict
from psycopg.types.json import Jsonb

from awa import Fleet
from awa.batch.preview.preview import preview
from awa.batch.report.progress import operation_status
from awa.batch.request import shared_jobs
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.batch.submit.turns import Rivals
from awa.batch.submit.undo import undo
from awa.core.errors import Conflict, TooSlow
from awa.core.warning_codes import Code, code_of
from tests.batch.kit import WORK, add_jobs, jobs_by, operate, run_to_end, value
from tests.batch.ordering import awaited_by, confirmed, delayed, finish, now, stalled
from tests.fixtures.engine import World
from tests.fixtures.limits import limited_role

pytestmark = pytest.mark.storage

QUEUE = {"queue": "default"}
MOVE = ("move_queue", WORK, {"queue": "slow"})
# Each change, and a search out of which it takes the jobs.
CHANGES = {
    "move": (MOVE, QUEUE),
    "priority": (("set_priority", WORK, {"priority": 1}), {"priority": 2}),
    "removed tag": (("remove_tags", WORK, {"tags": ["acme"]}), {"tag": "acme"}),
    "added tag": (("add_tags", WORK, {"tags": ["ok"]}), {"tags_none": ["ok"]}),
    "kind": (("set_kind", QUEUE, {"kind": "new"}), WORK),
    "arguments": (("edit_args", WORK, {"set": {"n": 2}}), {"args_contains": {"n": 1}}),
    "undo": (MOVE, {"queue": "slow"}),
}
EACH_CHANGE = pytest.mark.parametrize("change", CHANGES)


@pytest.fixture
def taking(conn, runner):
    """Return a function that starts a change of three jobs, and returns it with its search."""

    async def start(change="move", **options):
        request, search = CHANGES[change]
        await add_jobs(conn, 3, tags=["acme"], args={"n": 1})
        operation = await submit(conn, *request, actor="grace", **options)
        if change == "undo":
            await run_to_end(runner)
            operation = await undo(conn, operation["id"], actor="grace")
        return await delayed(conn, runner, operation, "running"), search

    return start


@pytest.fixture
def command(awa):
    async def run(text, code=0):
        result = await asyncio.to_thread(awa, *shlex.split(text))
        assert result.code == code, result.err
        return " ".join(result.out.split())

    return run


def naming(operation, result):
    return [text for text in result.get("warnings", ()) if operation["id"].hex[:8] in text]


async def newest(conn):
    statement = "SELECT id FROM awa.batch_operations ORDER BY submitted_at DESC LIMIT 1"
    return await now(conn, {"id": await value(conn, statement)})


@EACH_CHANGE
@pytest.mark.parametrize("way", [submit, confirmed])
async def test_program_has_to_choose_its_turn(conn, runner, taking, change, way):
    other, search = await taking(change)
    with pytest.raises(Conflict) as refusal:
        await way(conn, "cancel", search, {})
    assert "priority 1" in refusal.value.hint
    assert f"awa bulk watch {other['id'].hex[:8]}" in refusal.value.hint
    assert (await newest(conn))["id"] == other["id"]
    await finish(conn, runner, other)
    assert (await operate(conn, runner, "cancel", {}, search))["state"] == "completed"
    assert await jobs_by(conn, "state") == {"available": 3}


async def test_every_interface_without_a_question_is_refused(conn, taking, client, api, command):
    move, _ = await taking()
    await command("bulk cancel queue:default --yes", code=4)
    body = {"op_kind": "cancel", "filter": QUEUE, "spec": {}}
    assert (await api.post("/api/batch-ops", json=body)).json()["error"]["code"] == "conflict"
    with pytest.raises(Conflict):
        await client.drain_queue("default")
    assert (await newest(conn))["id"] == move["id"]


async def test_rival_with_the_first_priority_has_to_be_paused(conn, taking):
    move, _ = await taking(priority=1)
    with pytest.raises(Conflict) as refusal:
        await submit(conn, "cancel", QUEUE, {}, priority=1)
    assert f"awa bulk pause {move['id'].hex[:8]}" in refusal.value.hint
    await control.pause(conn, move["id"])
    assert (await submit(conn, "cancel", QUEUE, {}))["state"] == "pending"


async def test_repeated_request_is_not_refused_because_of_a_later_move(conn):
    await add_jobs(conn, 3)
    first = await submit(conn, "cancel", QUEUE, {}, idempotency_key="once")
    await submit(conn, *MOVE)
    assert (await submit(conn, "cancel", QUEUE, {}, idempotency_key="once"))["id"] == first["id"]


@EACH_CHANGE
@pytest.mark.parametrize("held_up_by", ["pause", "throttle"])
async def test_hold_that_has_gone_first_keeps_its_jobs(conn, runner, taking, change, held_up_by):
    other, search = await taking(change)
    cancel = await confirmed(conn, "cancel", search, {}, hold_jobs=True, priority=1)
    assert not naming(other, cancel)
    await delayed(conn, runner, cancel, "running")
    if held_up_by == "pause":
        await control.pause(conn, cancel["id"])
    waiting = await finish(conn, runner, other)
    assert waiting["processed"] == 0
    overtaken = await now(conn, other)
    assert overtaken["waits_for"]["reason"] == "went_first"
    assert "has gone first" in operation_status(overtaken, now=datetime.now(UTC), led=True).held
    if held_up_by == "pause":
        await control.resume(conn, cancel["id"])
    await finish(conn, runner, cancel)
    assert await jobs_by(conn, "state") == {"cancelled": 3}
    assert (await now(conn, other))["state"] == "completed"


@EACH_CHANGE
async def test_change_is_warned_that_it_takes_jobs_from_a_paused_hold(conn, change):
    request, search = CHANGES[change]
    await add_jobs(conn, 3, tags=["acme"], args={"n": 1})
    held = await submit(conn, "cancel", QUEUE if change == "undo" else search, {}, hold_jobs=True)
    await control.pause(conn, held["id"])
    (warning,) = naming(held, await preview(conn, *request))
    assert warning.startswith("This can take jobs out of the hold")


async def test_cancellation_names_the_jobs_that_have_already_been_taken(conn, runner, follow, awa):
    await add_jobs(conn, 30)
    move = await submit(conn, *MOVE, max_rows_per_second=10)
    while not (await now(conn, move))["processed"]:
        await runner.step()
    taken = (await now(conn, move))["processed"]
    warning = naming(move, await preview(conn, "cancel", QUEUE, {}))[-1]
    assert f"already changed {taken} job" in warning
    cancel = await confirmed(conn, "cancel", QUEUE, {}, priority=1)
    await control.cancel(conn, move["id"])
    await run_to_end(runner)
    report = (await asyncio.to_thread(awa, "bulk", "show", str(cancel["id"]))).out
    moved = await value(conn, "SELECT ARRAY(SELECT id FROM awa.jobs WHERE queue = 'slow')")
    source = "batch/report/taken.py"
    await follow(report, "To cancel them too", source=source, changes=moved, runner=runner)


async def test_overtaken_move_continues_when_the_hold_is_stopped(conn, runner, taking):
    move, search = await taking()
    cancel = await submit(conn, "cancel", search, {}, hold_jobs=True, priority=1)
    await control.pause(conn, cancel["id"])
    await finish(conn, runner, move)
    await control.cancel(conn, cancel["id"])
    await run_to_end(runner)
    assert await jobs_by(conn, "queue") == {"slow": 3}


async def test_repair_keeps_its_held_jobs_until_it_has_changed_them(conn, runner, taking):
    move, search = await taking()
    edit = await submit(conn, "edit_args", search, {"set": {"n": 2}}, hold_jobs=True, priority=1)
    await control.pause(conn, edit["id"])
    await finish(conn, runner, move)
    await control.resume(conn, edit["id"])
    await run_to_end(runner)
    assert [(await now(conn, each))["processed"] for each in (edit, move)] == [3, 3]


@pytest.mark.parametrize(
    ("search", "options"),
    [
        ({"queue": "default", "tag": "other"}, {"hold_jobs": True}),
        (QUEUE, {"hold_jobs": False}),
        (QUEUE, {"hold_jobs": True, "not_before": datetime.now(UTC) + timedelta(days=30)}),
    ],
    ids=["other jobs", "no hold", "not due"],
)
async def test_move_continues_unless_a_hold_has_gone_first(conn, runner, taking, search, options):
    move, _ = await taking()
    cancel = await submit(conn, "cancel", search, {}, priority=1, **options)
    await control.pause(conn, cancel["id"])
    assert (await finish(conn, runner, move))["processed"] == 3


async def test_newer_move_rescues_jobs_from_a_paused_hold(conn, runner):
    await add_jobs(conn, 3)
    cancel = await submit(conn, "cancel", QUEUE, {}, hold_jobs=True, priority=1)
    await control.pause(conn, cancel["id"])
    assert await awaited_by(conn, runner, await submit(conn, *MOVE)) is None


@pytest.mark.parametrize(
    ("request_", "search"),
    [
        (MOVE, WORK),
        (MOVE, {"queues": ["default", "slow"]}),
        (("move_queue", {"tag": "other"}, {"queue": "slow"}), QUEUE),
        (("add_tags", WORK, {"tags": ["acme", "more"]}), {"tag": "acme"}),
        (("edit_args", WORK, {"set": {"other": 2}}), {"args_contains": {"n": 1}}),
        (("cancel", WORK, {}), QUEUE),
    ],
)
async def test_change_that_leaves_jobs_in_the_search_takes_none(
    conn, client, runner, request_, search
):
    await add_jobs(conn, 3, tags=["acme"], args={"n": 1})
    other = await stalled(conn, runner, *request_, state="running")
    assert not naming(other, await client.preview_rule("hold", {}, search))
    previewed = await preview(conn, "cancel", search, {})
    assert {code_of(text) for text in naming(other, previewed)} <= {Code.OVERLAP}


@EACH_CHANGE
@pytest.mark.parametrize(("action", "spec"), [("hold", {}), ("limit", {"max_running": 1})])
async def test_rule_names_the_operation(client, taking, change, action, spec):
    other, search = await taking(change)
    assert naming(other, await client.preview_rule(action, spec, search))
    assert naming(other, await client.create_rule(action, spec, search))


async def test_suggested_pause_keeps_the_jobs_in_a_paused_queue(
    conn, client, runner, taking, follow
):
    move, _ = await taking()
    (warning,) = naming(move, await client.pause_queue("default"))
    source = "batch/preview/advice/taken_jobs.py"
    await follow(warning, source=source, changes=(), add=(), runner=runner)
    await finish(conn, runner, move)
    assert await jobs_by(conn, "queue") == {"default": 3}


async def test_settings_of_a_queue_name_the_operation(client, taking, command, api):
    move, _ = await taking()
    short_id = move["id"].hex[:8]
    assert not naming(move, await client.pause_queue("slow"))
    assert short_id in await command("queue limit default --max-running 1")
    assert short_id not in await command("queue limit default --max-running off")
    assert short_id in await command("queue pause default")
    assert naming(move, (await api.post("/api/queues/default/pause")).json())


async def test_slow_comparison_still_names_the_operation(conn, client, taking, monkeypatch):
    async def too_slow(*_):
        raise TooSlow("counting these jobs would take too long")

    move, search = await taking()
    monkeypatch.setattr(shared_jobs.SharedJobs, "are_taken_by", too_slow)
    assert naming(move, await client.pause_queue("default"))
    (warning,) = naming(move, await preview(conn, "cancel", search, {}))
    assert code_of(warning) is Code.JOBS_TAKEN


async def test_rivals_are_data_that_a_preview_has_only_on_request(conn, taking):
    move, search = await taking()
    public = await preview(conn, "cancel", search, {})
    asked = await preview(conn, "cancel", search, {}, with_rivals=True)
    assert asked.keys() - public.keys() == {"rivals"}
    assert asked["warnings"] == public["warnings"]
    assert Rivals.of(asked | {"warnings": []}) == Rivals((move["id"],), move["priority"], False)


async def test_pages_link_to_the_operation_while_it_takes_jobs(
    conn, client, runner, taking, console
):
    move, search = await taking()
    await client.pause_queue("default")
    rule = await client.create_rule("hold", {}, search)
    link = f'class="op-mention" href="/operations/{move["id"]}"'
    pages = ["/queues/default", f"/rules/{rule['id']}", "/queue/drain?name=default"]
    pages.append("/rules/new?q=queue:default&action=hold&check=1")
    for path in pages:
        assert link in (await console.client.get(path)).text, path
    await finish(conn, runner, move)
    for path in pages:
        assert link not in (await console.client.get(path)).text, path


async def test_fleet_names_an_operation_of_one_database(taking, database_url, second_url):
    move, search = await taking()
    async with Fleet({"us": second_url, "eu": database_url}) as fleet:
        results = [
            await fleet.pause_queue("default"),
            await fleet.set_queue_limits("default", max_running=2),
            await fleet.create_rule("hold", {}, search),
            await fleet.bulk.cancel(search, preview=True),
        ]
        with pytest.raises(Conflict, match=move["id"].hex[:8]):
            await fleet.bulk.cancel(search)
        assert await fleet["us"].list_batch_operations() == []
    for result in results:
        (warning,) = naming(move, result)
        assert warning.startswith("eu: ")


@pytest.mark.parametrize(
    ("where", "priority", "result"),
    [(QUEUE, 2, ("failed", 0)), (QUEUE, 1, ("completed", 3)), (WORK, 2, ("completed", 3))],
)
async def test_leader_fails_a_cancellation_from_sql_that_has_not_chosen(
    conn, runner, taking, *, where, priority, result
):
    move, _ = await taking()
    statement = "SELECT awa.submit_batch_operation('cancel', %s, '{}', priority => %s)"
    operation_id = await value(conn, statement, Jsonb(where), priority)
    await run_to_end(runner)
    cancel = await now(conn, {"id": operation_id})
    assert (cancel["state"], cancel["processed"]) == result
    assert (move["id"].hex[:8] in (cancel["last_error"] or "")) == (cancel["state"] == "failed")


ANSWERS = pytest.mark.parametrize(
    ("goes_first", "state"), [(True, "cancelled"), (False, "available")]
)
PRIORITIES = pytest.mark.parametrize("priority", [1, 2, 4])


async def outcome(conn, runner, other):
    """Give the other operation the first chance to change the jobs, and then the cancellation."""
    cancel = await newest(conn)
    await delayed(conn, runner, cancel, "running")
    await run_to_end(runner)
    if cancel["priority"] == 1 and await value(
        conn, "SELECT count(*) FROM awa.overtaken_operations"
    ):
        await finish(conn, runner, other)
    await finish(conn, runner, cancel)
    await finish(conn, runner, other)
    return await jobs_by(conn, "state")


@pytest.fixture
def unwatched(monkeypatch):
    """The operations of these tests stall, so a command must not wait for their end."""

    async def return_at_once(*_):
        pass

    monkeypatch.setattr("awa.batch.cli.submit.watch", return_at_once)


@ANSWERS
@PRIORITIES
@pytest.mark.usefixtures("unwatched")
async def test_terminal_does_what_was_chosen(
    conn, runner, taking, command, answering, *, priority, goes_first, state
):
    move, _ = await taking(priority=priority)
    answering("y", "1" if goes_first else "2", "y")  # the first answer fits neither choice
    await command("bulk cancel queue:default")
    assert (await newest(conn))["hold_jobs"]
    assert await outcome(conn, runner, move) == {state: 3}


@ANSWERS
@pytest.mark.usefixtures("unwatched")
async def test_terminal_asks_about_a_retry_into_another_queue(
    conn, runner, command, answering, *, goes_first, state
):
    world = await World.on(conn)
    await add_jobs(conn, 3)
    await world.finish(await world.claim(limit=3), "retried", delay_s=3600.0)
    retry = await stalled(conn, runner, "retry", WORK, {"queue": "slow"}, state="running")
    answering("1" if goes_first else "2", "y")
    await command("bulk cancel queue:default")
    assert await outcome(conn, runner, retry) == {state: 3}


@pytest.mark.usefixtures("unwatched")
async def test_terminal_asks_before_a_continuation(conn, runner, command, answering):
    await add_jobs(conn, 3)
    first = await operate(conn, runner, "cancel", {}, QUEUE, max_jobs=1)
    move = await stalled(conn, runner, *MOVE, state="running")
    answering("1", "y")
    await command(f"bulk continue {first['id']}")
    assert await outcome(conn, runner, move) == {"cancelled": 3}


async def test_console_asks_before_a_continuation_and_json_has_no_rivals(
    conn, runner, console, command
):
    await add_jobs(conn, 3)
    first = await operate(conn, runner, "cancel", {}, QUEUE, max_jobs=1)
    await stalled(conn, runner, *MOVE, state="running")
    assert (await console.get(f"/operations/{first['id']}/continue")).says("is taking away?")
    for words in f"continue {first['id']}", "cancel queue:default":
        assert "rivals" not in json.loads(await command(f"bulk {words} --preview --json"))


@pytest.mark.parametrize("answers", [["n"], ["", "y", "3"], ["1", "n"]])
async def test_terminal_submits_nothing_without_a_choice(conn, taking, command, answering, answers):
    move, _ = await taking()
    answering(*answers)
    await command("bulk cancel queue:default", code=4)
    assert (await newest(conn))["id"] == move["id"]


@pytest.mark.usefixtures("unwatched")
async def test_priority_of_the_command_is_a_choice(conn, taking, command, answering):
    await taking()
    answering("y")
    first = "bulk cancel queue:default --operation-priority 1"
    for words in (f"{first} --preview", first):
        assert "being taken" not in await command(words)
    assert (await newest(conn))["op_kind"] == "cancel"


async def test_long_warning_is_wrapped_above_its_command(taking, awa):
    move, _ = await taking()
    result = await asyncio.to_thread(awa, "bulk", "erase", "queue:default", "--preview")
    assert f"    awa bulk pause {move['id'].hex[:8]}" in result.out.splitlines()


@pytest.mark.usefixtures("unwatched")
async def test_operator_role_can_go_first(conn, runner, taking, *, bare, answering, database_url):
    move, _ = await taking(priority=1)
    answering("1", "y")
    with limited_role(database_url, 20) as url:
        role = conninfo_to_dict(url)["user"]
        await conn.execute("SELECT awa.grant_role(%s, 'operator')", [role])
        for words in ("queue pause default", "bulk cancel queue:default"):
            result = await asyncio.to_thread(bare, "--database-url", url, *words.split())
            assert move["id"].hex[:8] in result.out, result.err
    assert await outcome(conn, runner, move) == {"cancelled": 3}


@ANSWERS
@PRIORITIES
async def test_console_does_what_was_chosen(
    conn, runner, taking, console, *, priority, goes_first, state
):
    move, _ = await taking(priority=priority)
    page = await console.get("/operations/new", q="queue:default", op_kind="cancel", check="1")
    await console.send(page, "/operations/new", turn="first" if goes_first else "after")
    assert await outcome(conn, runner, move) == {state: 3}


@pytest.mark.parametrize(
    "fields", [{"turn": ""}, {"turn": "both"}, {"turn": "first", "rivals": "[1"}]
)
async def test_console_submits_nothing_without_a_choice(conn, taking, console, fields):
    move, _ = await taking()
    page = await console.get("/operations/new", q="queue:default", op_kind="cancel", check="1")
    assert (await console.send(page, "/operations/new", 422, **fields)).says(
        "Choose one of the two"
    )
    assert (await newest(conn))["id"] == move["id"]


async def test_console_asks_about_a_move_that_is_newer_than_its_preview(conn, runner, console):
    await add_jobs(conn, 3)
    page = await console.get("/operations/new", q="queue:default", op_kind="cancel", check="1")
    move = await stalled(conn, runner, *MOVE, state="running")
    asked = await console.send(page, "/operations/new", status=409)
    assert asked.says("What should happen to the jobs")
    assert (await newest(conn))["id"] == move["id"]
