"""Commands and forms have the same default hold as programs."""

import asyncio
import shlex
from datetime import UTC, datetime

import pytest
from psycopg.conninfo import conninfo_to_dict

from awa.batch.request import holds
from awa.batch.submit.submit import submit
from awa.core.query.searching import search
from tests.batch.kit import WORK, a_runtime, claim_jobs, operate, value
from tests.fixtures.limits import limited_role
from tests.fixtures.suggestions import suggested

HOLDS = "SELECT hold_jobs FROM awa.batch_operations ORDER BY submitted_at DESC LIMIT 1"


@pytest.fixture(autouse=True)
def no_waiting_for_workers(monkeypatch):
    """The workers of these tests are only rows, so they never confirm a hold."""

    async def confirmed(*_):
        return []

    monkeypatch.setattr("awa.batch.submit.submit.confirm_rule", confirmed)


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


@pytest.mark.parametrize(
    ("words", "is_held"),
    [
        ("cancel kind:work", True),
        ("cancel kind:work --yes", True),
        ("cancel 'kind:work -parent:7'", True),
        ("reschedule kind:work --run-at 2h", True),
        ("cancel kind:work --max-jobs 2 --hold-jobs", True),
        ("cancel kind:work --no-hold-jobs", False),
        ("cancel kind:work --not-before 2h", False),
        ("cancel kind:work --max-jobs 2", False),
        ("set-priority kind:work --priority 1", False),
    ],
)
async def test_command_holds_the_jobs_as_its_kind_and_options_say(
    conn, served, command, answering, *, words, is_held
):
    answering("y")
    await command(f"bulk {words}")
    assert len(await claim_jobs(conn, "default", 3)) == (0 if is_held else 3)


@pytest.mark.parametrize(("options", "is_warned"), [("--not-before 2h", True), ("", False)])
async def test_command_says_if_the_hold_begins_later(served, awa, options, is_warned):
    result = await asyncio.to_thread(awa, *f"bulk cancel kind:work --yes {options}".split())
    assert ("--hold-jobs" in result.out + result.err) is is_warned


@pytest.mark.parametrize(
    ("form", "choice"),
    [
        ({}, None),
        ({"hold_jobs", "hold_proposed"}, None),
        ({"hold_proposed"}, False),
        ({"hold_jobs"}, True),
    ],
)
def test_only_a_changed_checkbox_is_a_choice(form, choice):
    assert holds.from_form(form) is choice


async def test_operator_role_may_hold_and_release_jobs(conn, served, bare, database_url):
    with limited_role(database_url, 20) as url:
        await conn.execute("SELECT awa.grant_role(%s, 'operator')", [conninfo_to_dict(url)["user"]])
        bulk = (bare, "--database-url", url, "bulk")
        assert (await asyncio.to_thread(*bulk, "cancel", "kind:work -parent:7", "--yes")).code == 0
        assert await claim_jobs(conn, "default", 3) == []
        operation_id = await value(conn, "SELECT id::text FROM awa.batch_operations")
        assert (await asyncio.to_thread(*bulk, "stop", operation_id)).code == 0
    assert len(await claim_jobs(conn, "default", 3)) == 3


@pytest.mark.long
def test_fleet_holds_the_jobs_of_each_reachable_database(bare, two):
    for name in two.urls:
        two.enqueue(name, 2)
    bare("bulk", "cancel", "kind:send", "--yes")
    with two.down("us"):
        bare("bulk", "cancel", "kind:send", "--yes")
    assert two.counts("active_rules") == [2, 1]


async def test_every_search_can_be_held(conn, world):
    terms = ("kind:a", "queue:a,b", "id:7", "parent:7", "release:1", "awaits:go", "arg:n=1")
    terms += (
        "attempt:2",
        "error:boom",
        "state:scheduled",
        "tag:a*",
        "key:a",
        "is:held",
        "errored:<1h",
    )
    terms += ('match:"$.n > 1"',)
    for term in (*terms, *(f"-{term}" for term in terms)):
        job_filter = search.parse(term, now=datetime.now(UTC)).filter.to_json()
        async with world.rolled_back():
            await submit(conn, "cancel", job_filter, {})
            assert await value(conn, "SELECT count(*) FROM awa.active_rules") == 1, term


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
