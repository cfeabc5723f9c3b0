"""Each documented function keeps the signature, the calls and the grants of every release."""

import re
from itertools import combinations
from typing import NamedTuple

import psycopg
import pytest

from awa.core.db.catalog import CANONICAL, LANES
from awa.core.db.migrate import migrate
from awa.core.db.pool import connect
from tests.fixtures.owners import team_of
from tests.upgrades.compat import git
from tests.upgrades.releases import STABLE, Version, check_out

FUNCTIONS = """
SELECT format('awa.%%s(%%s)', proname, oidvectortypes(proargtypes)), proname,
       coalesce(proargnames[:pronargs], '{}'), proargtypes::regtype[]::text[],
       pronargs - pronargdefaults, pg_get_function_result(oid)
  FROM pg_proc WHERE pronamespace = 'awa'::regnamespace AND proname = ANY (%s) AND prokind = 'f'
"""


class Function(NamedTuple):
    signature: str
    name: str
    parameters: list[str]
    types: list[str]
    required: int
    result: str


def documented(conn, release):
    page = git("show", f"{release}:docs/reference/sql.md").decode()
    rows = conn.execute(FUNCTIONS, [re.findall(r"\bawa\.(\w+)", page)])
    return [Function(*row) for row in rows]


def calls(function):
    """Yield positional and named calls with few or all optional arguments, typed and untyped."""
    places = range(len(function.types))
    required, optional = places[: function.required], places[function.required :]
    subsets = [subset for size in range(3) for subset in combinations(optional, size)]
    typed = [f"NULL::{type_}" for type_ in function.types]
    # Some drivers send strings as varchar, and small numbers as smallint.
    other_types = {"NULL::text": "NULL::varchar", "NULL::integer": "NULL::smallint"}
    for values in (typed, [other_types.get(one, one) for one in typed], ["NULL"] * len(typed)):
        named = [f"{name} => {one}" for name, one in zip(function.parameters, values, strict=True)]
        lists = [values[:count] for count in range(len(required), len(values) + 1)]
        for subset in [*subsets, optional]:
            rest = [named[n] for n in subset]
            lists += [values[: len(required)] + rest, named[: len(required)] + rest]
        yield from (f"awa.{function.name}({', '.join(arguments)})" for arguments in lists)


def accepted(conn, texts):
    """Return the calls that PostgreSQL resolves."""
    found = set()
    for call in texts:
        try:
            conn.execute(f"PREPARE one AS SELECT {call}; DEALLOCATE one".encode())
        except (psycopg.errors.AmbiguousFunction, psycopg.errors.UndefinedFunction):
            continue
        found.add(call)
    return found


def inferred_types(conn, functions):
    """Return the types in which a driver must send the parameters of each positional call."""
    types = {}
    for function in functions:
        for count in range(function.required, len(function.types) + 1):
            call = f"awa.{function.name}({', '.join(f'${n + 1}' for n in range(count))})"
            conn.pgconn.prepare(b"", f"SELECT {call}".encode())
            described = conn.pgconn.describe_prepared(b"")
            types[call] = [described.param_type(n) for n in range(described.nparams)]
    return types


async def upgrade_twice(url):
    async with await connect(url) as conn:
        await migrate(conn)
        await conn.execute("DELETE FROM awa.schema_migrations WHERE name = 'definitions'")
        await migrate(conn)


@pytest.mark.slow
@pytest.mark.parametrize("storage", [LANES, pytest.param(CANONICAL, marks=pytest.mark.long)])
@pytest.mark.parametrize("release", STABLE, ids=lambda commit: commit[:8])
async def test_documented_functions_keep_signatures_calls_and_dependents(
    release, storage, empty_database_url
):
    Version(check_out(release), empty_database_url).migrate("--storage", storage)
    with psycopg.connect(empty_database_url, autocommit=True) as conn:
        functions = documented(conn, release)
        assert len(functions) > 70
        working = accepted(conn, {call for one in functions for call in calls(one)})
        types = inferred_types(conn, functions)
        body = "".join(f"SELECT FROM {call};" for call in working)
        conn.execute(f"CREATE PROCEDURE public.dependent() BEGIN ATOMIC {body} END".encode())

        await upgrade_twice(empty_database_url)
        assert inferred_types(conn, functions) == types
        for is_new in (False, True):
            if is_new:
                conn.execute("DROP PROCEDURE public.dependent; DROP SCHEMA awa CASCADE")
                async with await connect(empty_database_url) as other:
                    await migrate(other, storage)
            offered = {(one.signature, one.result) for one in documented(conn, release)}
            assert {(one.signature, one.result) for one in functions} - offered == set()
            assert working - accepted(conn, working) == set()


RUNTIME = "'00000000-0000-0000-0000-000000000001'"
SHORT = [f"awa.claim('default', 1, {RUNTIME}, NULL)", "awa.record_change(1, 'moved', 'ada')"]
LONG = [
    f"awa.claim('default', 1, {RUNTIME}, NULL, ARRAY['mail'], NULL)",
    "awa.record_change(1, 'moved', 'ada', '{queue}')",
]
NAMED = f"awa.claim('default', 1, {RUNTIME}, p_kinds => ARRAY['mail'])"
RESTRICT = """
DO $$ DECLARE f regprocedure; BEGIN
    FOR f IN SELECT oid FROM pg_proc WHERE proname IN ('claim', 'record_change') LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', f);
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO {guest}', f);
    END LOOP;
END $$
"""


@pytest.mark.slow
@pytest.mark.parametrize("release", STABLE, ids=lambda commit: commit[:8])
async def test_grants_and_views_survive_the_upgrade(release, empty_database_url):
    with team_of(empty_database_url) as team:
        Version(check_out(release), team.url_as(team.owner)).migrate()
        team.run(
            "REVOKE {owner} FROM {first}, {second};"
            "SELECT awa.grant_role(r, 'runtime')"
            "  FROM unnest(ARRAY['{guest}', '{first}', '{second}']) r;"
            "INSERT INTO awa.runtimes (id, host, pid, version, roles)"
            f" VALUES ({RUNTIME}, 'here', 1, '1', '{{worker}}');"
            f"CREATE VIEW public.next AS SELECT kind FROM awa.claim('default', 1, {RUNTIME});"
            f"GRANT SELECT ON public.next TO PUBLIC; {RESTRICT}"
        )
        await upgrade_twice(team.url)
        team.run("SELECT awa.enqueue('mail') FROM generate_series(1, 9)")
        assert team.run("TABLE public.next", team.guest) == ["mail"]
        for call in (SHORT[0], LONG[0], NAMED):
            assert team.run(f"SELECT kind FROM {call}", team.guest) == ["mail"]
        for call in (*SHORT, *LONG, NAMED):
            team.run(f"SELECT {call}", team.guest)
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                team.run(f"SELECT {call}", team.first)

        team.run(
            "GRANT EXECUTE ON FUNCTION awa.claim(text, int, uuid, float8),"
            " awa.record_change(bigint, text, text) TO {first};"
            "GRANT EXECUTE ON FUNCTION awa.claim(text, int, uuid, float8, text[], jsonb),"
            " awa.record_change(bigint, text, text, text[]) TO {second}"
        )
        for role, granted in ((team.first, SHORT), (team.second, LONG)):
            team.run(f"SELECT {', '.join(granted)}", role)
