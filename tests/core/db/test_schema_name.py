"""The schema awa takes nothing from another program, and needs no right to create schemas."""

from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from awa.core.db.catalog import CANONICAL
from awa.core.db.convert import convert_to_lanes
from awa.core.db.migrate import check_schema, migrate, pending, render_sql
from awa.core.db.pool import connect
from awa.core.errors import DatabaseError, SchemaNotMigrated
from awa.monitoring.diagnosing.installation import examine
from awa.monitoring.diagnosing.version_findings import about_versions

OBJECTS = "SELECT count(*) FROM pg_depend WHERE refobjid = to_regnamespace('awa')"


def sql(url, statements):
    with psycopg.connect(url, autocommit=True) as conn:
        cursor = conn.execute(statements)
        return cursor.fetchone()[0] if cursor.description else None


async def call(function, url, *args, **options):
    async with await connect(url) as conn:
        return await function(conn, *args, **options)


async def findings(url, code):
    return [finding for finding in await call(examine, url) if finding.code == code]


@pytest.mark.parametrize(
    "theirs",
    [
        "TABLE awa.queue_meta (queue text); CREATE TABLE awa.schema_version (version int)",
        "TABLE awa.schema_migrations (version text)",
        "FUNCTION awa.total() RETURNS int RETURN 1",
    ],
    ids=["awa-pg", "other migrations", "function"],
)
async def test_a_foreign_schema_is_named_and_left_alone(empty_database_url, theirs):
    url = empty_database_url
    sql(url, f"CREATE SCHEMA awa; CREATE {theirs}")
    before = sql(url, OBJECTS)
    for function in (migrate, pending, check_schema, examine):
        error = DatabaseError if function is migrate else SchemaNotMigrated
        with pytest.raises(error, match=r"another program.* awa\.\w") as refused:
            await call(function, url)
        assert "awa migrate" not in refused.value.hint
    with pytest.raises(psycopg.Error, match="another program"):
        sql(url, render_sql())
    assert sql(url, OBJECTS) == before


@pytest.fixture
def role(empty_database_url):
    name = f"shop_{uuid4().hex}"
    sql(empty_database_url, f"CREATE ROLE {name}")
    yield name
    sql(empty_database_url, f"DROP OWNED BY {name} CASCADE; DROP ROLE {name}")


@pytest.mark.long
@pytest.mark.parametrize("is_owner", [True, False])
async def test_a_prepared_schema_needs_no_other_right(empty_database_url, role, is_owner):
    given = f"AUTHORIZATION {role}" if is_owner else f"; GRANT ALL ON SCHEMA awa TO {role}"
    sql(empty_database_url, f"CREATE SCHEMA awa {given}")
    url = make_conninfo(empty_database_url, options=f"-c role={role}")
    assert await call(migrate, url)
    assert await call(migrate, url) == []
    assert sql(url, "SELECT awa.enqueue('mail', '{}')")
    assert len(await findings(url, "schema_owner")) == (0 if is_owner else 1)


@pytest.mark.parametrize("has_schema", [True, False])
async def test_role_without_the_right_gets_the_statement_that_prepares_its_schema(
    empty_database_url, role, has_schema
):
    if has_schema:
        sql(empty_database_url, "CREATE SCHEMA awa")
    url = make_conninfo(empty_database_url, options=f"-c role={role}")
    with pytest.raises(DatabaseError, match="permission denied") as refused:
        await call(migrate, url)
    assert refused.value.hint.startswith("migrate as the role that should own the schema")
    sql(empty_database_url, refused.value.hint.partition("run: ")[2])
    assert await call(migrate, url)


@pytest.fixture
def shop(own_server):
    """The URLs of an administrator and of the role awa. A role is known to the whole server."""
    sql(own_server.url(), "CREATE ROLE awa LOGIN SUPERUSER")
    return own_server.url(), make_conninfo(own_server.url(), user="awa")


@pytest.mark.long
async def test_no_schema_is_created_that_hides_a_table(shop):
    admin, own = shop
    sql(own, "CREATE TABLE jobs AS SELECT 1 AS id")
    with pytest.raises(psycopg.Error, match=r"would hide public\.jobs"):
        sql(own, render_sql())
    for url in (admin, own):
        with pytest.raises(DatabaseError, match=r"would hide public\.jobs") as refused:
            await call(migrate, url)
    assert sql(own, "SELECT to_regnamespace('awa')") is None
    sql(own, refused.value.hint.rpartition(": ")[2])
    assert await call(migrate, own)
    assert sql(own, "SELECT count(*) FROM jobs") == 1
    assert await findings(own, "search_path") == await findings(admin, "search_path") == []


@pytest.mark.long
async def test_an_existing_schema_keeps_working_with_a_warning(shop, caplog):
    admin, own = shop
    await call(migrate, own, CANONICAL)
    assert "new tables go into Awa's schema" in caplog.text
    sql(own, "CREATE TABLE public.jobs AS SELECT 1 AS id")
    assert await call(migrate, own) == []
    await call(convert_to_lanes, own, stale_s=60)
    sql(own, "CREATE TABLE invoices AS SELECT 1 AS id")
    (finding,) = await findings(own, "search_path")
    assert (finding.severity, "public.jobs" in finding.detail) == ("warning", True)
    assert await findings(admin, "search_path") == [finding]
    sql(own, finding.command.split("'")[1])
    assert sql(own, "SELECT count(*) FROM jobs, invoices") == 1
    assert await findings(own, "search_path") == []


def test_a_second_installation_is_reported(tmp_path, monkeypatch):
    assert "second_installation" not in {finding.code for finding in about_versions()}
    (tmp_path / "awa_pg-0.6.9.dist-info").mkdir()
    (tmp_path / "awa_pg-0.6.9.dist-info/METADATA").write_text("Name: awa-pg\nVersion: 0.6.9\n")
    monkeypatch.syspath_prepend(tmp_path)
    (finding,) = (one for one in about_versions() if one.code == "second_installation")
    assert finding.title == "awa-pg 0.6.9 is installed beside awa-jobs"
