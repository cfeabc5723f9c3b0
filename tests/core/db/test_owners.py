"""Awa's objects belong to the owner of its tables, whichever role migrates."""

import asyncio
import os
import subprocess

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

import awa
from awa.core.db import catalog, owners
from awa.core.db.catalog import CANONICAL, LANES, STORAGES
from awa.core.db.convert import convert_to_lanes
from awa.core.db.migrate import migrate, render_sql
from awa.core.db.pool import connect
from awa.monitoring.diagnosing.installation import examine
from awa.monitoring.findings import Severity
from tests.conftest import STORAGE
from tests.contrib.django_commands import manage
from tests.fixtures.owners import TAKE_BACK, team_of
from tests.fixtures.waiting import eventually

STRAY = (
    "ALTER TABLE awa.held_ranges OWNER TO {role}; ALTER VIEW awa.jobs OWNER TO {role};"
    "ALTER FUNCTION awa.heartbeat OWNER TO {role}"
)
NEW = """
CREATE TABLE awa.new (id serial) PARTITION BY LIST (id);
CREATE TABLE awa.new_0 PARTITION OF awa.new DEFAULT;
CREATE SEQUENCE awa.new_numbers; CREATE TYPE awa.new_state AS ENUM ('a');
CREATE VIEW awa.new_view AS SELECT 1;
"""
CONCURRENT = "-- concurrently\nCREATE TABLE awa.late (id int);\nCREATE INDEX i ON awa.late (id);"
PRIVILEGES = """
SELECT concat_ws(' ', o.name, a.grantee::regrole, a.privilege_type)
  FROM (SELECT relname::text, coalesce(relacl, acldefault('r', relowner)) FROM pg_class
         WHERE relnamespace = 'awa'::regnamespace AND relkind IN ('r', 'p', 'v', 'S')
        UNION ALL
        SELECT oid::regprocedure::text, coalesce(proacl, acldefault('f', proowner)) FROM pg_proc
         WHERE pronamespace = 'awa'::regnamespace) o(name, acl), aclexplode(o.acl) a
 WHERE a.grantee <> '{owner}'::regrole ORDER BY 1
"""


async def call(function, team, role, *args, **options):
    async with await connect(team.url_as(role)) as conn:
        return await function(conn, *args, **options)


@pytest.fixture
def prepared(empty_database_url):
    with team_of(empty_database_url) as team:
        yield team


@pytest.fixture
async def team(prepared):
    await call(migrate, prepared, prepared.owner, STORAGE)
    return prepared


def add_migration(monkeypatch, *sources):
    known = catalog.migrations
    added = tuple((f"900{number}_new", source) for number, source in enumerate(sources))
    monkeypatch.setattr(catalog, "migrations", lambda storage=LANES: known(storage) + added)


async def test_jobs_run_beside_a_hold_after_an_administrators_upgrade(team, bare):
    team.run(TAKE_BACK)
    await call(migrate, team, None)
    assert team.owners() == {team.owner}
    url = team.url_as(team.owner)
    hold = ("--database-url", url, "rule", "hold", "kind:newsletter", "--yes")
    assert (await asyncio.to_thread(bare, *hold)).code == 0
    async with awa.AsyncClient(url) as client:

        @client.task
        async def receipt() -> str:
            return "sent"

        await client.insert({}, kind="newsletter")
        job = await receipt.enqueue()
        await client.start([("default", 2)])
        assert await client.result(job, 60) == "sent"


async def test_every_kind_of_new_object_gets_the_owner(team, monkeypatch):
    add_migration(monkeypatch, NEW, CONCURRENT)
    assert await call(migrate, team, team.first) == ["9000_new", "9001_new"]
    assert team.owners() == {team.owner}


@pytest.mark.parametrize("storage", STORAGES)
async def test_every_object_is_known_as_awas(prepared, storage):
    """It also shows that a first installation belongs to the role that runs it."""
    await call(migrate, prepared, prepared.first, storage)
    assert prepared.owners() == {prepared.owner, prepared.first}
    prepared.run("ALTER TABLE awa.schema_migrations OWNER TO {owner}")
    await call(migrate, prepared, prepared.first)
    assert prepared.owners() == {prepared.owner}


async def test_caller_keeps_its_role_in_its_transaction_and_after_an_error(team, monkeypatch):
    team.run(TAKE_BACK)
    async with await connect(team.url) as conn, conn.transaction():
        await conn.execute(f"SET LOCAL ROLE {team.first}")
        await migrate(conn)
        add_migration(monkeypatch, "SELECT 1 / 0")
        with pytest.raises(awa.AwaError, match="division"):
            await migrate(conn)
        assert await (await conn.execute("SELECT current_user")).fetchone() == (team.first,)
    assert team.owners() == {team.owner}


@pytest.mark.long
def test_djangos_migration_keeps_the_owner(team, tmp_path):
    team.run(TAKE_BACK)
    given = {key.upper(): value for key, value in conninfo_to_dict(team.url).items()}
    database = given | {"ENGINE": "django.db.backends.postgresql", "NAME": given["DBNAME"]}
    settings = f"INSTALLED_APPS = ['awa.contrib.django']\nDATABASES = {{'default': {database}}}"
    (tmp_path / "site_settings.py").write_text(settings)
    assert "Awa: migrated" in manage(tmp_path, "migrate")
    assert team.owners() == {team.owner}


def test_script_gives_its_objects_to_the_owner_of_a_prepared_table(prepared):
    prepared.run(catalog.text("db/migrations_table"), prepared.owner)
    with psycopg.connect(prepared.url, autocommit=True) as conn:
        conn.execute(render_sql(STORAGE).encode())
        assert conn.execute("SELECT current_user = session_user").fetchone() == (True,)
    assert prepared.owners() == {prepared.owner}


@pytest.mark.long
@pytest.mark.parametrize("is_superuser", [True, False])
async def test_conversion_keeps_the_owner(prepared, is_superuser):
    team = prepared
    await call(migrate, team, team.owner, CANONICAL)
    team.run("SELECT awa.grant_role('{guest}', 'producer')")
    team.run(f"GRANT CREATE ON DATABASE {team.run('SELECT current_database()')[0]} TO {team.first}")
    await call(convert_to_lanes, team, None if is_superuser else team.first, stale_s=1)
    assert team.owners() == {team.owner}
    assert team.run("SELECT awa.enqueue('mail')", team.guest)


@pytest.mark.long
async def test_administrator_leaves_the_privileges_that_the_owner_would(team, monkeypatch):
    team.run(
        "ALTER DEFAULT PRIVILEGES FOR ROLE {owner} IN SCHEMA awa GRANT SELECT ON TABLES TO {guest};"
        "ALTER DEFAULT PRIVILEGES FOR ROLE {owner} GRANT USAGE ON SEQUENCES TO {guest}, {second};"
        "ALTER DEFAULT PRIVILEGES FOR ROLE {first} REVOKE ALL ON FUNCTIONS FROM PUBLIC;"
        "SELECT awa.grant_role('{second}', 'viewer')"
    )
    add_migration(monkeypatch, NEW)
    found = []
    for role in (team.owner, team.first):
        team.run(f"{TAKE_BACK}; DROP FUNCTION awa.heartbeat, awa.erase_records")
        await call(migrate, team, role)
        found.append(team.run(PRIVILEGES))
        team.run(
            "DROP TABLE awa.new; DROP SEQUENCE awa.new_numbers; DROP TYPE awa.new_state;"
            "DROP VIEW awa.new_view; DELETE FROM awa.schema_migrations WHERE name = '9000_new'"
        )
    assert f"new_id_seq {team.guest} USAGE" in found[0]
    assert found[0] == found[1]


async def test_reader_of_the_views_needs_no_right_to_functions(team):
    team.run(
        "SELECT awa.enqueue('mail', run_at => now() + '1 hour');"
        "REVOKE ALL ON ALL FUNCTIONS IN SCHEMA awa FROM PUBLIC;"
        "GRANT USAGE ON SCHEMA awa TO {guest};"
        "GRANT SELECT ON awa.jobs, awa.waiting_jobs TO {guest}"
    )
    team.run(TAKE_BACK)
    await call(migrate, team, team.owner)
    for view in ("jobs", "waiting_jobs"):
        assert team.run(f"SELECT to_json(j) ->> 'kind' FROM awa.{view} j", team.guest) == ["mail"]


async def test_objects_of_the_application_keep_their_owner(team):
    team.run(
        "CREATE TABLE awa.notes (id serial); CREATE VIEW awa.report AS SELECT id FROM awa.jobs;"
        "CREATE FUNCTION awa.enqueue(kind text, args jsonb, mine int) RETURNS int RETURN 1",
        team.first,
    )
    team.run(TAKE_BACK)
    await call(migrate, team, None)  # which records them among the present objects
    await call(migrate, team, None)
    owned = (
        "SELECT pg_describe_object(classid, objid, 0) FROM pg_shdepend"
        " WHERE refobjid = '{first}'::regrole AND deptype = 'o'"
    )
    assert len(team.run(owned)) == 4
    assert await call(owners.strays, team, team.guest) == []


async def test_owner_needs_no_right_to_create_for_an_administrators_upgrade(team):
    team.run(f"{TAKE_BACK}; REVOKE CREATE ON SCHEMA awa FROM {team.owner}")
    await call(migrate, team, None)
    assert team.owners() == {team.owner}


@pytest.mark.parametrize("lacks", ["CREATE", "SET"])
async def test_upgrade_is_rolled_back_if_the_objects_cannot_be_handed_over(team, lacks):
    if lacks == "CREATE":
        team.run("REVOKE CREATE ON SCHEMA awa FROM {owner}; GRANT CREATE ON SCHEMA awa TO {first}")
    elif int(team.run("SHOW server_version_num")[0]) < 160000:
        pytest.skip("needs PostgreSQL 16")
    else:
        team.run("REVOKE SET OPTION FOR {owner} FROM {first}")
    team.run(TAKE_BACK)
    with pytest.raises(awa.DatabaseError, match="nothing was changed") as refused:
        await call(migrate, team, team.first)
    assert team.owners() == {team.owner}
    assert lacks in refused.value.hint
    team.run(refused.value.hint.partition(": ")[2])
    assert await call(migrate, team, team.first)
    assert team.owners() == {team.owner}


async def test_each_login_repairs_what_it_may(team, caplog):
    team.run(STRAY.format(role=team.first) + "; ALTER TABLE awa.rules OWNER TO {second}")
    for role in (team.owner, team.second):
        assert await call(migrate, team, role) == []
        assert team.first in caplog.messages[-1]
    assert team.owners() == {team.owner, team.first}
    team.run("DELETE FROM awa.schema_migrations WHERE name = 'definitions'")
    with pytest.raises(awa.DatabaseError) as refused:
        await call(migrate, team, team.second)
    assert f"the rights of {team.first}" in refused.value.hint
    assert await call(migrate, team, team.first) == ["definitions"]
    assert team.owners() == {team.owner}


async def test_worker_that_was_made_the_owner_of_a_table_can_still_use_it(team):
    team.run(STRAY.format(role=team.guest) + "; GRANT USAGE ON SCHEMA awa TO {guest}")
    await call(migrate, team, None)
    assert team.owners() == {team.owner}
    team.run("DELETE FROM awa.held_ranges", team.guest)


async def test_newer_schema_keeps_its_owners(team):
    team.run(STRAY.format(role=team.first) + "; UPDATE awa.schema_migrations SET version = 9000")
    await call(migrate, team, None)
    assert team.owners() == {team.owner, team.first}


async def test_repair_waits_only_for_the_strays_and_holds_up_nobody(team, monkeypatch, caplog):
    monkeypatch.setattr("awa.core.db.schema_locks.LOCK_WAIT_MAX_MS", 200)
    team.run("ALTER TABLE awa.held_ranges OWNER TO {first}")
    with psycopg.connect(team.url) as report, psycopg.connect(team.url) as holder:
        report.execute("SELECT FROM awa.jobs")
        holder.execute("SELECT FROM awa.held_ranges")
        repairing = asyncio.create_task(call(migrate, team, None))
        await eventually(lambda: "waits for the open transactions" in caplog.text)
        await asyncio.to_thread(team.run, "SELECT FROM awa.held_ranges")
        holder.rollback()
        await repairing
    assert team.owners() == {team.owner}


async def test_command_of_the_doctor_repairs_the_owners(team):
    team.run(STRAY.format(role="SESSION_USER"))
    findings = {finding.code: finding for finding in await call(examine, team, team.owner)}
    assert findings["mixed_owners"].severity == Severity.PROBLEM
    assert "grant_role" not in findings["no_read_rights"].next_step
    environment = {**os.environ, "AWA_DATABASE_URL": team.url}
    command = ["sh", "-c", findings["mixed_owners"].command]
    await asyncio.to_thread(subprocess.run, command, env=environment, check=True)
    assert {finding.severity for finding in await call(examine, team, team.owner)} == {Severity.OK}
