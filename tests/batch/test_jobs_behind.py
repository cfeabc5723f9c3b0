"""A preview advises a hold if that lets the jobs behind a large selection start."""

import asyncio
import shlex

import pytest
from psycopg import AsyncConnection
from psycopg.conninfo import conninfo_to_dict

from awa import Fleet
from awa.batch.advice import jobs_behind
from awa.batch.advice.jobs_behind import FLOOD_MIN_JOBS
from awa.batch.advice.still_starting import (
    ADVISES_HOLD,
    ADVISES_PAUSE,
    BY_CHECKBOX,
    FACT,
    JOBS_BEHIND,
    for_choice,
)
from awa.batch.previewing.preview import preview
from tests.batch.kit import WORK, a_runtime, add_jobs, add_scheduled
from tests.fixtures.limits import limited_role

MOVE = ("move_queue", WORK, {"queue": "slow"})
HOLD = "INSERT INTO awa.rules (action, spec, filter) VALUES ('hold', '{}', '{\"kind\": \"%s\"}')"
SERVE = """UPDATE awa.runtimes SET queues = '{"default": 1, "other": 1}'"""


@pytest.fixture
async def served(conn):
    await a_runtime(conn)
    await conn.execute(SERVE)


@pytest.fixture
async def blocked(conn, served):
    """A reset behind a flood."""
    await add_jobs(conn, FLOOD_MIN_JOBS)
    await add_jobs(conn, 1, kind="reset")


async def advice(target, *change, **options):
    warnings = (await preview(target, *(change or MOVE), **options))["warnings"]
    return [warning for warning in warnings if FACT in warning]


async def test_changes_that_clear_the_way_get_one_advice_about_a_hold(conn, blocked):
    for kind, spec, expected in [
        ("move_queue", {"queue": "slow"}, [JOBS_BEHIND]),
        ("cancel", {}, [JOBS_BEHIND]),
        ("reschedule", {"shift_seconds": 600}, [JOBS_BEHIND]),
        ("set_priority", {"priority": 4}, [JOBS_BEHIND]),
        ("set_priority", {"priority": 1}, []),
        ("move_queue", {"queue": "default"}, []),
        ("add_tags", {"tags": ["a"]}, []),
        ("edit_args", {"set": {"n": 2}}, [ADVISES_HOLD]),
    ]:
        assert await advice(conn, kind, WORK, spec) == expected, (kind, spec)


async def test_only_available_jobs_behind_the_flood_count(conn, served):
    await add_jobs(conn, 1, kind="reset")
    await add_jobs(conn, FLOOD_MIN_JOBS + 5)
    await add_scheduled(conn, 1, kind="reset")
    await add_jobs(conn, 1, kind="reset", queue="other")
    await add_jobs(conn, 1, kind="reset", priority=1)
    assert await advice(conn) == []
    await add_jobs(conn, 1, kind="reset")
    await add_jobs(conn, 5)
    assert await advice(conn) == [JOBS_BEHIND]


@pytest.mark.parametrize(("ahead", "selected"), [(0, FLOOD_MIN_JOBS - 1), (500, FLOOD_MIN_JOBS)])
async def test_selection_has_to_fill_the_front_of_the_queue(conn, served, ahead, selected):
    await add_jobs(conn, ahead, kind="other")
    await add_jobs(conn, selected)
    await add_jobs(conn, 1, kind="reset")
    assert await advice(conn) == []


async def test_only_the_end_of_the_queue_is_searched(conn, blocked, monkeypatch):
    await add_jobs(conn, 3)
    for rows, expected in {3: [], 4: [JOBS_BEHIND]}.items():
        monkeypatch.setattr(jobs_behind, "END_ROWS", rows)
        assert await advice(conn) == expected


async def test_no_advice_if_a_hold_would_change_nothing(conn, blocked, world):
    for statement, expected in {
        "UPDATE awa.runtimes SET kinds = '{work}'": [],
        "DELETE FROM awa.runtimes": [],
        HOLD % "work": [],
        HOLD % "reset": [],
        HOLD % "other": [JOBS_BEHIND],
    }.items():
        async with world.rolled_back():
            await conn.execute(statement)
            assert await advice(conn) == expected, statement
    await world.pause()
    assert await advice(conn) == []


async def test_no_advice_for_a_limited_operation_or_an_impossible_hold(conn, blocked):
    assert await advice(conn, max_jobs=10) == []
    assert await advice(conn, "cancel", WORK, {}, max_jobs=10) == [ADVISES_HOLD]
    without_hold = WORK | {"exclude": [{"parent_id": 7}]}
    assert await advice(conn, "cancel", without_hold, {}) == [ADVISES_PAUSE]
    too_late = for_choice(await preview(conn, "cancel", WORK, {}), is_held=False, remedy=None)
    assert ADVISES_PAUSE in too_late["warnings"]


async def test_each_interface_advises_a_hold_until_it_is_chosen(blocked, awa, client, api, console):
    for option, is_advised in {"": True, "--hold-jobs": False}.items():
        words = shlex.split(f"bulk move kind:work --to slow --preview {option}")
        output = (await asyncio.to_thread(awa, *words)).out
        assert (JOBS_BEHIND in " ".join(output.split())) is is_advised
    previewed = await client.bulk.move_queue("kind:work", queue="slow", preview=True)
    assert JOBS_BEHIND in previewed["warnings"]
    body = dict(zip(("op_kind", "filter", "spec"), MOVE, strict=True))
    assert JOBS_BEHIND in (await api.post("/api/batch-ops/preview", json=body)).json()["warnings"]
    move = {"op_kind": "move_queue", "move_queue.queue": "slow"}
    page = await console.get("/operations/new", q="kind:work", check="1", **move)
    assert page.says(f"start at once, {BY_CHECKBOX}")
    page = await console.get("/operations/new", q="kind:work", check="1", op_kind="cancel")
    assert not page.says(FACT)


async def test_viewer_gets_the_advice(conn, blocked, bare, database_url):
    with limited_role(database_url, 20) as url:
        await conn.execute("SELECT awa.grant_role(%s, 'viewer')", [conninfo_to_dict(url)["user"]])
        words = ("--database-url", url, "bulk", "cancel", "kind:work", "--preview")
        assert JOBS_BEHIND in " ".join((await asyncio.to_thread(bare, *words)).out.split())


@pytest.mark.long
async def test_fleet_gets_one_advice_if_one_database_has_jobs_behind(
    blocked, database_url, second_url
):
    async with await AsyncConnection.connect(second_url, autocommit=True) as second:
        await a_runtime(second)
        await second.execute(SERVE)
        await add_jobs(second, 3)
    async with Fleet({"eu": database_url, "us": second_url}) as fleet:
        warnings = (await fleet.bulk.cancel("kind:work", preview=True))["warnings"]
    assert [warning for warning in warnings if FACT in warning] == [JOBS_BEHIND]
