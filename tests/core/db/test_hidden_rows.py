"""If Awa's rows are hidden or were never restored, errors name the cause and a remedy that works."""

import pytest

import awa
from awa.core.db.migrate import check_schema, migrate
from awa.core.db.pool import connect
from awa.monitoring.diagnosing.installation import examine
from tests.conftest import STORAGE
from tests.fixtures.owners import team_of

TABLES = "SELECT 'awa.' || tablename FROM pg_tables WHERE schemaname = 'awa'"


async def call(function, team, role, *args):
    async with await connect(team.url_as(role)) as conn:
        return await function(conn, *args)


@pytest.fixture
async def team(empty_database_url):
    with team_of(empty_database_url) as made:
        await call(migrate, made, made.owner, STORAGE)
        made.run("SELECT awa.grant_role('{guest}', 'runtime')")
        yield made


@pytest.mark.parametrize("kept", ["", "awa.schema_migrations"])
async def test_restore_without_rows_is_named(team, kept):
    tables = ", ".join(name for name in team.run(TABLES) if name != kept)
    team.run(f"SET session_replication_role = replica; TRUNCATE {tables}")
    for function, role in (
        (migrate, team.owner),
        (examine, team.owner),
        (check_schema, team.guest),
    ):
        with pytest.raises(awa.DatabaseError, match="restore without Awa's rows") as refused:
            await call(function, team, role)
        assert "docs/reference/removal.md" in refused.value.hint


@pytest.mark.parametrize("is_forced", [False, True])
@pytest.mark.parametrize("only", [None, "awa.runtimes"])
async def test_row_security_is_named(team, only, is_forced):
    force = ", FORCE ROW LEVEL SECURITY" if is_forced else ""
    tables = [only] if only else team.run(TABLES)
    team.run(";".join(f"ALTER TABLE {name} ENABLE ROW LEVEL SECURITY{force}" for name in tables))
    with pytest.raises(awa.DatabaseError, match="row-level security hides") as refused:
        await call(check_schema, team, team.guest)
    if is_forced:
        with pytest.raises(awa.DatabaseError, match="row-level security hides"):
            await call(migrate, team, team.owner)
    else:
        findings = {finding.code: finding for finding in await call(examine, team, team.owner)}
        assert team.guest in findings["row_security"].title
    team.run(refused.value.hint.partition(": ")[2], team.owner)
    await call(check_schema, team, team.guest)


async def test_row_security_that_hides_nothing_of_awa_is_accepted(team):
    team.run(
        "CREATE TABLE awa.of_the_shop (); GRANT SELECT ON awa.of_the_shop TO {guest};"
        "ALTER TABLE awa.of_the_shop ENABLE ROW LEVEL SECURITY;"
        "ALTER TABLE awa.runtimes ENABLE ROW LEVEL SECURITY;"
        "CREATE POLICY workers ON awa.runtimes TO {guest} USING (true)"
    )
    await call(check_schema, team, team.guest)
    assert "row_security" not in [one.code for one in await call(examine, team, team.owner)]


async def test_policy_that_hides_the_migrations_is_not_taken_for_a_restore(team):
    team.run(
        "ALTER TABLE awa.schema_migrations ENABLE ROW LEVEL SECURITY;"
        "CREATE POLICY nobody ON awa.schema_migrations USING (false)"
    )
    with pytest.raises(awa.DatabaseError, match="policy of row-level security"):
        await call(check_schema, team, team.guest)
