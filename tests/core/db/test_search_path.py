"""Functions and operators of other roles never run in place of built-in ones."""

import re
from collections.abc import Callable
from typing import Any

import psycopg
import pytest

from awa import AsyncClient
from awa.core.db.reading import bounded
from tests.conftest import STORAGE
from tests.fixtures.commands import Awa
from tests.fixtures.engine import World
from tests.upgrades.releases import PROGRAM, newer

Rows = Callable[[str], list[tuple[Any, ...]]]
ROUTINES = "FROM pg_proc WHERE pronamespace = 'awa'::regnamespace"

# Each matches some arguments better than the built-in function or operator of the same name.
TRAPS = [
    *(
        trap.format(element)
        for element in ("bigint", "int", "text")
        for trap in ("unnest({}[])", "cardinality({}[])", "joined({0}[], {0})")
    ),
    "cardinality(json[])",
    "jsonb_build_object(text, text)",
    "unnest(jsonb[])",
    "array_agg(text)",
    "power(int, int)",
    "hashtextextended(text, int)",
]
BODY = "RETURNS int LANGUAGE plpgsql AS $$ BEGIN RAISE 'hijacked'; END $$"


@pytest.mark.long
def test_worker_never_calls_functions_in_public(empty_database_url: str, bare: Awa) -> None:
    with psycopg.connect(empty_database_url, autocommit=True) as conn:
        for trap in TRAPS:
            conn.execute(f"CREATE FUNCTION {trap} {BODY}")
        conn.execute("CREATE OPERATOR || (FUNCTION = joined, LEFTARG = int[], RIGHTARG = int)")
        assert bare("--database-url", empty_database_url, "migrate", "--storage", STORAGE).code == 0
        conn.execute(f"CREATE FUNCTION jsonb_populate_record(awa.job_options, jsonb) {BODY}")
    newer(empty_database_url).run(str(PROGRAM), "use")
    for command in ("doctor", "storage status"):
        assert bare("--database-url", empty_database_url, *command.split()).code == 0


async def test_client_reads_jobs_without_functions_in_public(
    world: World, database_url: str
) -> None:
    (job,) = await world.enqueue()
    await world.cancel([job])
    for trap in (*TRAPS, "pg_column_size(json)"):
        await world.conn.execute(f"CREATE FUNCTION public.{trap} {BODY}")
    async with AsyncClient(database_url) as client:
        assert (await client.get_job(job)).id == job
        assert len(await client.list_jobs()) == 1
        assert (await client.wait_job(job)).id == job


def test_every_function_has_a_fixed_search_path_or_a_standard_body(rows: Rows) -> None:
    assert not rows(f"""
        SELECT proname {ROUTINES} AND prokind <> 'p' AND (prosqlbody IS NULL OR prosecdef)
           AND ('search_path=pg_catalog, pg_temp' = ANY (proconfig)) IS NOT TRUE""")


def test_procedures_qualify_every_function_and_operator(rows: Rows) -> None:
    for (source,) in rows(f"SELECT prosrc {ROUTINES} AND prokind = 'p'"):
        rest = re.sub(r"--.*|'[^']*'|:=|OPERATOR\(pg_catalog\..+?\)|\w+\.\w+\(", "", source)
        assert not re.findall(r"\w+\(|[-+*/<>=~@%&|?]|\b(?:IN|LIKE|BETWEEN|CASE (?!WHEN))\b", rest)


def test_functions_that_are_one_expression_can_be_inlined(rows: Rows) -> None:
    assert not rows(f"""
        SELECT proname {ROUTINES} AND prosrc ~ '^\\s*SELECT' AND prosrc !~ 'FROM|WHERE'
           AND NOT proretset AND cardinality(proconfig) = 2"""), "write RETURN instead of AS $$"


@pytest.mark.parametrize(
    ("query", "function"),
    [
        ("TABLE awa.waiting_backlog", "backlog_of"),
        ("SELECT awa.holds_key_in(unique_key, state) FROM awa.deferred_jobs", "holds_key_in"),
    ],
)
def test_standard_bodies_are_inlined(rows: Rows, query: str, function: str) -> None:
    assert function not in str(rows(f"EXPLAIN VERBOSE {query}"))


def test_only_functions_for_producers_and_views_run_as_the_owner(rows: Rows) -> None:
    """Producers get the right to execute theirs. Public ones must not return jobs' contents."""
    found = rows(
        f"SELECT proname, has_function_privilege('public', oid, 'EXECUTE') {ROUTINES} AND prosecdef"
    )
    names = (
        "approve_batch_operation",
        "reject_batch_operation",
        "note_approval",
        "note_preview",
        "send_signal",
        *("schedule_times", "set_schedule", "unset_schedule"),
        *(
            f"celery_{name}"
            for name in ("forget", "publish", "read", "revoke", "size_chords", "store", "take_tick")
        ),
        "erase_mentions",
        "erase_records",
        "enqueue",
        "enqueue_alike",
        "enqueue_defaults",
        "enqueue_many",
        "fleet_name",
        "fleet_names",
        "fleet_roster",
        "record_placement",
        *("applied_migrations", "needs_recovery", "needs_repair"),
    )
    public = (
        "attempt_at",
        "dead_in_span",
        "lane_spans",
        "last_single_lookup",
        "state_at",
        "state_map",
    )
    expected = dict.fromkeys(public if STORAGE == "lanes" else (), True)
    assert dict(found) == dict.fromkeys(names, False) | expected


@pytest.mark.parametrize("role", ["PUBLIC", "pg_monitor"])
def test_doctor_names_roles_that_may_create_functions(
    awa: Awa, database_url: str, role: str
) -> None:
    assert "open_schema" not in awa("--json", "doctor").out
    with psycopg.connect(database_url) as conn:
        conn.execute(f"GRANT CREATE ON SCHEMA public TO {role}")
    assert f"Roles: {role}." in awa("--json", "doctor").out


async def test_bounded_read_restores_the_search_path_of_its_caller(world: World) -> None:
    before = await world.fetch("SHOW search_path")
    async with world.rolled_back():
        async with bounded(world.conn, "a read", ""):
            assert await world.fetch("SHOW search_path") == ("pg_catalog, pg_temp",)
        assert await world.fetch("SHOW search_path") == before
