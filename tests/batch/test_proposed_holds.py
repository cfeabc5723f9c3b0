"""A confirmed cancellation holds its jobs."""

import asyncio
import shlex
from contextlib import nullcontext
from datetime import UTC, datetime

import pytest
from psycopg.conninfo import conninfo_to_dict

from awa.batch import holds
from awa.batch.cli.hold_choice import NOTICE
from awa.batch.submitting.submit import submit
from awa.core.errors import ValidationError
from awa.core.query.searching import search
from tests.batch.kit import WORK, a_runtime, claim_jobs, operate, value
from tests.fixtures.limits import limited_role
from tests.fixtures.suggestions import suggested

HOLDS = "SELECT hold_jobs FROM awa.batch_operations ORDER BY submitted_at DESC LIMIT 1"
WITHOUT_HOLD = "kind:work -parent:7"


@pytest.fixture(autouse=True)
def no_waiting_for_workers(monkeypatch):
    """The workers of these tests are only rows, so they never confirm a hold."""

    async def confirmed(*_):
        return []

    monkeypatch.setattr("awa.batch.submitting.submit.confirm_rule", confirmed)


@pytest.fixture(autouse=True)
def questions_in_threads(monkeypatch):
    """Only the main thread can handle Ctrl-C during a question."""
    monkeypatch.setattr("awa.toolkit.cli.output._interruptible", nullcontext)


@pytest.fixture
async def served(conn):
    """Three equal jobs, and a worker for their queue."""
    await conn.execute("""SELECT awa.enqueue('work', '{"n": 1}') FROM generate_series(1, 3)""")
    await a_runtime(conn)
    await conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 1}'""")


@pytest.fixture
def command(awa):
    async def run(text):
        result = await asyncio.to_thread(awa, *shlex.split(text))
        assert result.code == 0, result.err
        return result.out

    return run


def says(output, sentence):
    return sentence in " ".join(output.split())


async def test_no_job_starts_after_a_confirmed_cancellation(conn, served, command, answering):
    answering("y")
    output = await command("bulk cancel kind:work")
    assert await claim_jobs(conn, "default", 3) == []
    assert says(output.partition("[y/N]")[0], NOTICE)


@pytest.mark.parametrize(
    ("words", "is_held"),
    [
        ("cancel kind:work --no-hold-jobs", False),
        ("cancel kind:work --yes", False),
        ("cancel kind:work --not-before 2h", False),
        ("cancel kind:work --max-jobs 2", False),
        (f"cancel '{WITHOUT_HOLD}'", False),
        ("reschedule kind:work --run-at 2h", False),
        ("cancel kind:work --max-jobs 2 --hold-jobs", True),
        ("cancel kind:work --yes --hold-jobs", True),
    ],
)
async def test_other_commands_hold_only_on_request(
    conn, served, command, answering, *, words, is_held
):
    answering("y")
    output = await command(f"bulk {words}")
    assert await value(conn, HOLDS) is is_held
    assert not says(output, NOTICE)


@pytest.mark.parametrize(("threshold", "is_held"), [(2, False), (3, True)])
async def test_request_for_an_approval_holds_nothing(
    conn, served, command, answering, client, *, threshold, is_held
):
    await client.set_approval_policy(more_than=threshold)
    answering("y")
    assert says(await command("bulk cancel kind:work"), NOTICE) is is_held
    assert await value(conn, HOLDS) is is_held


async def test_restricted_roles_hold_jobs_if_they_may(conn, served, bare, answering, database_url):
    answering("y", "y")
    with limited_role(database_url, 20) as url:
        role = conninfo_to_dict(url)["user"]
        cancel = (bare, "--database-url", url, "bulk", "cancel", "kind:work -arg:n=5")
        await conn.execute("SELECT awa.grant_role(%s, 'viewer')", [role])
        assert (await asyncio.to_thread(*cancel, "--preview")).code == 0
        await conn.execute("SELECT awa.grant_role(%s, 'operator')", [role])
        for is_held in (True, False):
            assert (await asyncio.to_thread(*cancel)).code == 0
            assert await value(conn, HOLDS) is is_held
            await conn.execute(f"REVOKE INSERT ON awa.rules FROM {role}")


@pytest.mark.long
def test_fleet_holds_the_jobs_of_each_reachable_database(bare, two, answering):
    for name in two.urls:
        two.enqueue(name, 2)
    answering("y", "y")
    assert says(bare("bulk", "cancel", "kind:send").out, NOTICE)
    with two.down("us"):
        assert says(bare("bulk", "cancel", "kind:send").out, NOTICE)
    assert two.counts("batch_operations WHERE hold_jobs") == [2, 1]


async def test_prediction_agrees_with_the_submission(conn, world):
    terms = ("kind:a", "queue:a,b", "id:7", "parent:7", "release:1", "awaits:go", "arg:n=1")
    terms += ("attempt:2", "error:boom", "state:scheduled", "tag:a*", "key:a", "is:held")
    terms += ('match:"$.n > 1"', r'''match:"$.n like_regex \"(a)\\\\1\""''')
    for term in (*terms, *(f"-{term}" for term in terms)):
        job_filter = search.parse(term, now=datetime.now(UTC)).filter.to_json()
        try:
            async with world.rolled_back():
                await submit(conn, "cancel", job_filter, {}, hold_jobs=True)
            is_accepted = True
        except ValidationError:
            is_accepted = False
        assert await holds.is_possible(conn, job_filter) is is_accepted, term


async def test_suggested_cancellations_include_an_accepted_hold(conn, served, command, runner):
    for verb, lead in (("cancel", "To submit"), ("discard", "For these jobs")):
        for terms, is_held in (("kind:work", True), (WITHOUT_HOLD, False)):
            output = await command(f"bulk {verb} '{terms}' --preview")
            assert ("--hold-jobs" in suggested(output, lead)) is is_held
    output = await command("bulk cancel kind:work --preview --no-hold-jobs")
    assert "--no-hold-jobs" in suggested(output, "To submit")
    first = await operate(conn, runner, "cancel", {}, WORK, max_jobs=1)
    assert "--hold-jobs" in suggested(await command(f"bulk show {first['id']}"), "remaining jobs")


async def test_continuation_keeps_its_hold_unless_it_is_turned_off(conn, served, command, runner):
    first = await operate(conn, runner, "cancel", {}, WORK, max_jobs=1, hold_jobs=True)
    again = f"bulk continue {first['id']}"
    output = await command(f"{again} --preview --no-hold-jobs")
    await command(shlex.join([*suggested(output, "To submit"), "--yes"]))
    assert await value(conn, HOLDS) is False


async def test_previews_mention_a_freeze_once(conn, served, command, console, runner):
    first = (await operate(conn, runner, "cancel", {}, WORK, max_jobs=1))["id"]
    await command("bulk freeze --reason incident")
    for words in ("cancel kind:work", f"undo {first}", f"continue {first}"):
        assert (await command(f"bulk {words} --preview")).count("froze all operations") == 1
    page = await console.get("/operations/new", q="kind:work", op_kind="cancel", check="1")
    assert page.text.count("froze all operations") == 1
