"""The commands that previews, results and pages suggest change only the jobs that they describe."""

import asyncio
import shlex
from datetime import UTC, datetime, timedelta

import pytest

from awa.apps.commands import bench
from awa.batch.kinds import other_states
from awa.batch.preview.outline import outline
from awa.batch.preview.preview import preview
from awa.batch.submit.submit import submit
from tests.batch.kit import WORK, add_jobs, add_scheduled, operate, rows, run_to_end, value
from tests.batch.trials import advance, sampled, work
from tests.fixtures.suggestions import suggested

ADMIN = {"Authorization": "Bearer admin-token-0123456789"}
ODD = 'it\'s "$HOME"; a:100:b'
OTHER_STATES = "For these jobs"


@pytest.fixture
def printed(bare, follow):
    """Run a command line in the shell of `follow`, and return all its output."""

    async def run(line):
        ran = await asyncio.to_thread(bare, *shlex.split(line))
        return ran.out + ran.err

    return run


async def add_in_state(world, state, **details):
    """Add a job in a queue that is named after its state."""
    if state == "scheduled":
        details["run_at"] = datetime.now(UTC) + timedelta(days=1)
    ids = await world.enqueue(1, queue=state, **details)
    if state not in ("available", "scheduled"):
        claimed = await world.claim(queue=state)
        if state == "completed":
            await world.finish(claimed)
        elif state != "running":
            await world.finish(claimed, "failed", error={"error": "no"})
    return ids


@pytest.mark.parametrize(
    ("change", "state", "later"),
    [
        ("retry", "scheduled", "available"),
        ("retry", "completed", "failed"),
        ("retry --dead-letters only", "failed", "dead"),
        ("retry --dead-letters skip", "dead", "failed"),
        ("cancel", "failed", "completed"),
        ("discard", "available", "scheduled"),
        ("discard --dead-letters skip", "dead", "failed"),
    ],
)
async def test_advice_for_other_states_selects_only_those_states(
    *, world, printed, follow, change, state, later
):
    await printed("dlq keep dead")
    meant = await add_in_state(world, state, tags=[ODD])
    await add_in_state(world, state)
    search = shlex.quote('tag:"' + ODD.replace('"', r"\"") + '"')
    text = await printed(f"bulk {change} {search} --preview")
    await add_in_state(world, later, tags=[ODD])
    await follow(text, OTHER_STATES, source="batch/kinds/other_states.py", changes=meant)


async def test_move_of_completed_jobs_does_not_suggest_running_them_again(world, printed):
    await add_in_state(world, "completed", kind="k")
    text = await printed("bulk move kind:k --to slow --preview")
    assert suggested(text, OTHER_STATES) == ["job", "list", "state:completed kind:k"]


async def test_long_search_is_not_replaced_by_a_word_that_selects_other_jobs(conn):
    await add_jobs(conn, 1)
    seen = await preview(conn, "discard", {"ids": list(range(1, 200))}, {})
    (advice,) = (note.text for note in outline(seen).left_out)
    assert advice.endswith("use the same search with the command bulk cancel")


async def test_command_of_a_preview_keeps_the_search_and_the_options(world, conn, printed, follow):
    await add_in_state(world, "failed", kind="other")
    first = await add_in_state(world, "failed", kind="k")
    await add_in_state(world, "failed", kind="k")
    options = "--max-jobs 1 --operation-priority 4 --dead-letters skip"
    text = await printed(f"bulk retry '-kind:other age:<1h' {options} --preview")
    assert options in text
    assert "age:" not in text
    await follow(text, "To submit", source="batch/cli/submit.py", changes=first)
    assert await value(conn, "SELECT priority FROM awa.batch_operations") == 4


async def test_command_for_dead_letters_keeps_the_search(world, printed, follow):
    await printed("dlq keep dead")
    letters = await add_in_state(world, "dead", kind="k")
    await add_in_state(world, "dead", kind="other")
    await add_in_state(world, "failed", kind="k")
    text = await printed("bulk discard kind:k --preview")
    await follow(
        text, "the dead letters:", source="batch/cli/dead_letter_option.py", changes=letters
    )


@pytest.mark.parametrize(("lead", "nth"), [("To undo it", 0), ("the remaining jobs", 1)])
async def test_result_suggests_commands_in_the_database_of_the_url(
    *, conn, runner, printed, follow, database_url, second_url, monkeypatch, lead, nth
):
    monkeypatch.setenv("DATABASE_URL", second_url)
    monkeypatch.setenv("PGPASSWORD", conn.info.password or "")
    ids = await add_jobs(conn, 2)
    done = await operate(conn, runner, "cancel", {}, WORK, max_jobs=1)
    await add_jobs(conn, 1)
    text = await printed(f"--database-url {shlex.quote(database_url)} bulk watch {done['id']}")
    await follow(text, lead, source="batch/cli/render.py", changes=[ids[nth]], runner=runner)


@pytest.mark.parametrize("lead", ["To end it", "To change all other jobs"])
async def test_failed_trial_suggests_stopping_or_resuming(conn, runner, printed, follow, lead):
    operation = await sampled(conn, runner, jobs=12)
    await work(conn, fail=10)
    await advance(conn, runner, operation)
    others = [job["id"] for job in await rows(conn, "SELECT id FROM awa.jobs WHERE queue = 'old'")]
    await add_jobs(conn, 1, queue="old")
    text = await printed(f"bulk watch {operation['id']}")
    changes = others if "other" in lead else []
    await follow(text, lead, source="batch/cli/render.py", changes=changes, add=(), runner=runner)


async def test_pause_suggests_resuming_only_its_operation(conn, printed, follow):
    for kind in ("other", "work"):
        ids = await add_jobs(conn, 1, kind=kind, queue=kind)
        operation = await submit(conn, "cancel", {"queue": kind}, {})
        text = await printed(f"bulk pause {operation['id']}")
    await follow(text, source="batch/cli/control.py", changes=ids, add=())


async def test_rename_suggests_changing_only_the_schedules_of_the_kind(conn, client, follow):
    await add_jobs(conn, 1)
    for kind in ("work", "workshop"):
        await client.set_cron_job(kind, "@daily", {}, kind=kind)
    seen = await preview(conn, "set_kind", WORK, {"kind": "new"})
    await follow(
        "\n".join(seen["warnings"]),
        "the old kind",
        source="batch/kinds/set_kind.py",
        changes=["work"],
        watching="SELECT name, c::text FROM awa.cron_jobs c",
    )


async def test_interrupted_benchmark_suggests_cancelling_only_its_jobs(
    conn, printed, follow, monkeypatch
):
    async def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(bench, "_enqueue", interrupt)
    ids = await add_jobs(conn, 1, queue=bench.QUEUE)
    await add_jobs(conn, 1)
    await follow(await printed("bench"), source="apps/commands/bench.py", changes=ids)


async def test_missing_part_is_submitted_with_the_same_search(two, printed, follow):
    two.enqueue("eu")
    missed = two.enqueue("us")
    with two.down("us"):
        text = await printed("bulk cancel queue:email --yes")
    await follow.finish_operations()
    await follow(
        text, "To submit the missing parts", source="batch/cli/render.py", changes=[missed]
    )


async def test_unfreezing_stays_in_the_chosen_database(two, printed, follow):
    mine = two.enqueue("eu")
    two.enqueue("us")
    await printed("bulk cancel queue:email --yes")
    await printed("bulk freeze")
    text = await printed("--database eu bulk freeze")
    await follow(text, source="batch/cli/control.py", changes=[mine], add=())


@pytest.mark.parametrize("interface", ["command", "page"])
async def test_advice_of_a_preview_stays_in_the_chosen_database(
    *, two, fleet_app, visit, printed, follow, interface
):
    mine = two.enqueue("eu")
    two.enqueue("us")
    user = visit(app=fleet_app)
    if interface == "command":
        text = await printed("--database eu bulk discard queue:email --preview")
    else:
        await user.log_in("admin")
        form = {"q": "queue:email", "op_kind": "discard", "check": "1"}
        text = (await user.get("/db/eu/operations/new", **form)).one(id="left-out").text
    await follow(text, OTHER_STATES, source="batch/kinds/other_states.py", changes=[mine])


def equivalents(page):
    """Return the command line, the call of curl and the Python code of an operation's page."""
    return [code.text for code in page.one(id="commands").all("pre")]


async def test_fleet_page_repeats_an_operation_only_in_its_database(
    *, two, conn, runner, fleet_app, visit, follow
):
    two.enqueue("eu")
    done = await operate(conn, runner, "cancel", {}, {"queue": "email"})
    mine = two.enqueue("eu")
    two.enqueue("us")
    user = visit(app=fleet_app)
    await user.log_in("operator")
    page = await user.get(f"/operations/{done['id']}")
    line, curl, python = equivalents(page)
    await follow(line, source="batch/pages/check.py", changes=[mine])
    assert "/db/eu/api/batch-ops" in curl
    assert "fleet['eu']" in python
    assert "/db/eu/jobs?q=queue%3Aemail" in page.links()


async def test_equivalent_command_keeps_a_future_start(conn, console, printed):
    await add_scheduled(conn, 1)
    start = datetime.now(UTC) + timedelta(hours=5)
    operation = await submit(conn, "cancel", WORK, {}, not_before=start)
    line, *others = equivalents(await console.get(f"/operations/{operation['id']}"))
    await printed(shlex.join([*suggested(line), "--yes"]))
    starts = await value(conn, "SELECT array_agg(not_before) FROM awa.batch_operations")
    assert starts == [start, start]
    assert all(start.isoformat() in text for text in others)


@pytest.mark.parametrize(("step", "nth"), [("undo", 1), ("continue", 4)])
async def test_equivalent_command_of_a_later_step_keeps_its_limit(
    *, conn, runner, console, printed, follow, step, nth
):
    ids = await add_jobs(conn, 6)
    first = await operate(conn, runner, "set_priority", {"priority": 1}, WORK, max_jobs=3)
    await printed(f"bulk {step} {first['id']} --max-jobs 1 --yes")
    await run_to_end(runner)
    second = await value(conn, "SELECT id FROM awa.batch_operations WHERE max_jobs = 1")
    line, *others = equivalents(await console.get(f"/operations/{second}"))
    await follow(line, source="batch/pages/check.py", changes=[ids[nth]], runner=runner)
    assert all("max_jobs" in text for text in others)


async def test_hint_of_an_http_error_stays_in_the_database(two, conn, runner, fleet_app, visit):
    two.enqueue("eu", 2)
    first = await operate(conn, runner, "cancel", {}, {"queue": "email"}, max_jobs=1)
    path, user = f"/db/eu/api/batch-ops/{first['id']}/continue", visit(app=fleet_app)
    rest = (await user.client.post(path, json={}, headers=ADMIN)).json()
    hint = (await user.client.post(path, json={}, headers=ADMIN)).json()["error"]["hint"]
    assert suggested(hint) == ["--database", "eu", "bulk", "watch", rest["id"]]


async def test_refusal_of_a_state_suggests_the_same_search(conn, printed, follow):
    meant = await add_scheduled(conn, 1)
    await add_scheduled(conn, 1, kind="search")
    text = await printed("bulk discard 'kind:work state:scheduled' --yes")
    await follow(text, "Hint", source="batch/kinds/other_states.py", changes=meant)


@pytest.mark.parametrize("verb", ["end", "show"])
async def test_ended_rule_suggests_undoing_only_its_jobs(
    *, conn, world, printed, follow, database_url, second_url, monkeypatch, verb
):
    await world.cancel(await add_jobs(conn, 1))
    meant = await add_jobs(conn, 1)
    await printed("rule cancel kind:work --yes")
    await world.claim()
    rule = await value(conn, "SELECT id FROM awa.rules")
    monkeypatch.setenv("DATABASE_URL", second_url)
    monkeypatch.setenv("PGPASSWORD", conn.info.password or "")
    there = f"--database-url {shlex.quote(database_url)}"
    texts = {name: await printed(f"{there} rule {name} {rule}") for name in ("end", "show")}
    await follow(texts[verb], "To undo that", source="rules/render.py", changes=meant)


@pytest.mark.parametrize("kind", ["cancel", "retry_from_dlq"])
def test_advice_neither_deletes_nor_restarts_cancelled_jobs(kind):
    assert "awa job list" in other_states.warning(kind, {"kind": "k"}, {"cancelled": 2})
