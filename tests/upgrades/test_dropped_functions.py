"""A migration that drops functions keeps the users' grants, and stops at their dependents."""

import psycopg
import pytest

from awa.core.db.migrate import migrate, pending
from awa.core.db.pool import connect
from awa.core.errors import DatabaseError
from tests.conftest import STORAGE
from tests.fixtures.owners import team_of
from tests.upgrades.releases import RELEASES, STABLE, Version, check_out

pytestmark = pytest.mark.slow

RELEASE_0_2, RELEASE_1_2 = RELEASES[1], RELEASES[17]
RUNTIME = "'00000000-0000-0000-0000-000000000001'"
CLAIMS = [
    f"awa.claim('default', 1, {RUNTIME})",
    f"awa.claim('default', 1, {RUNTIME}, NULL, ARRAY['mail'], NULL)",
    f"awa.claim('default', 1, {RUNTIME}, p_kinds => ARRAY['mail'])",
]
RECORDS = ["awa.record_change(1, 'moved', 'ada')", "awa.record_change(1, 'moved', 'ada', '{}')"]
REVOKE = """
DO $$ DECLARE f regprocedure; BEGIN
    FOR f IN SELECT oid FROM pg_proc WHERE proname IN (%s) LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %%s FROM PUBLIC', f);
    END LOOP;
END $$
"""
DEPENDENTS = {
    "view public.next": f"CREATE VIEW public.next AS SELECT kind FROM {CLAIMS[0]}",
    "function public.note()": f"CREATE FUNCTION public.note() RETURNS void RETURN {RECORDS[0]}",
    "column retry of table public.orders": (
        "CREATE TABLE public.orders (retry jsonb DEFAULT awa.letter_retry('q', 1, NULL))"
    ),
    "trigger halt on table public.orders": (
        "CREATE TRIGGER halt AFTER DELETE ON public.orders EXECUTE FUNCTION awa.keep_halting()"
    ),
}


@pytest.fixture
def team(empty_database_url):
    with team_of(empty_database_url) as made:
        made.run("REVOKE {owner} FROM {second}")
        yield made


def install(team, release):
    (database,) = team.run("SELECT current_database()")
    team.run(f"GRANT CREATE ON DATABASE {database} TO {team.owner}")  # for the first releases
    Version(check_out(release), team.url_as(team.owner)).migrate("--storage", STORAGE)


async def upgrade(url):
    async with await connect(url) as conn:
        await migrate(conn)


def callers(team, name):
    """Return the roles that may call a function, which must have one signature."""
    (oid,) = team.run(f"SELECT 'awa.{name}'::regproc::oid")
    return team.run(
        "SELECT r FROM unnest(ARRAY['public', '{guest}', '{second}']) r"
        f" WHERE has_function_privilege(r, {oid}, 'EXECUTE')"
    )


@pytest.mark.parametrize("release", STABLE, ids=lambda commit: commit[:8])
async def test_grants_on_any_signature_pass_to_the_one_that_remains(team, release):
    install(team, release)
    team.run(
        "SELECT awa.grant_role(r, 'runtime') FROM unnest(ARRAY['{guest}', '{second}']) r;"
        "INSERT INTO awa.runtimes (id, host, pid, version, roles)"
        f" VALUES ({RUNTIME}, 'here', 1, '1', '{{worker}}');" + REVOKE % "'claim', 'record_change'"
    )
    team.run(
        "DO $$ BEGIN EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO {guest} WITH GRANT OPTION', ("
        "  SELECT string_agg(f, ', ') FROM (SELECT DISTINCT ON (proname) oid::regprocedure::text f"
        "    FROM pg_proc WHERE proname IN ('claim', 'record_change')"
        "   ORDER BY proname, pronargs) shortest)); END $$"
    )
    await upgrade(team.url_as(team.first))

    assert callers(team, "claim") == callers(team, "record_change") == [team.guest]
    team.run("SELECT awa.enqueue('mail') FROM generate_series(1, 3)")
    for call in CLAIMS:
        assert team.run(f"SELECT kind FROM {call}", team.guest) == ["mail"]
    for call in (*CLAIMS, *RECORDS):
        team.run(f"SELECT {call}", team.guest)
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            team.run(f"SELECT {call}", team.second)
    team.run("GRANT EXECUTE ON FUNCTION awa.claim TO {second}", team.guest)
    assert callers(team, "claim") == [team.guest, team.second]


async def test_grants_pass_to_functions_with_other_parameters_or_results(team):
    names = ("submit_batch_operation", "heartbeat", "unique_of")
    install(team, RELEASE_0_2)
    team.run(REVOKE % ", ".join(f"'{name}'" for name in names))
    team.run("GRANT EXECUTE ON FUNCTION awa.submit_batch_operation, awa.unique_of TO {guest}")
    await upgrade(team.url)
    assert [callers(team, name) for name in names] == [[team.guest], [], [team.guest]]
    assert callers(team, "age_lanes") == ["public", team.guest, team.second]
    assert callers(team, "enqueue_many") == []


async def test_dependent_objects_are_named_and_nothing_changes(team):
    install(team, RELEASE_1_2)
    team.run(";".join(DEPENDENTS.values()))
    team.run(f"CREATE VIEW public.kept AS SELECT kind FROM {CLAIMS[1]}")
    team.run("CREATE FUNCTION awa.letter_retry(own date) RETURNS date RETURN own")
    objects = "SELECT o::text FROM awa.present_objects() o ORDER BY 1"
    before = team.run(objects)
    async with await connect(team.url) as conn:
        missing = await pending(conn)
        with pytest.raises(DatabaseError, match="has changed nothing") as refused:
            await migrate(conn)
        assert [name for name in DEPENDENTS if name not in str(refused.value)] == []
        assert "public.kept" not in str(refused.value)
        assert (await pending(conn), team.run(objects)) == (missing, before)

        team.run("DROP VIEW public.next; DROP FUNCTION public.note; DROP TABLE public.orders")
        assert await migrate(conn) == missing
    assert team.run("SELECT to_regclass('public.kept') IS NOT NULL") == [True]
    assert team.run("SELECT awa.letter_retry(current_date) = current_date") == [True]
