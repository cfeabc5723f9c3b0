"""A filled database of each release opens whole."""

import subprocess
from pathlib import Path

import pytest
from psycopg import sql

from awa.core.db.catalog import CANONICAL, LANES
from awa.core.db.migrate import check_schema, migrate, pending, render_sql
from awa.core.db.pool import connect
from awa.core.errors import SchemaNotMigrated
from awa.embedded.binaries import find_binaries
from awa.monitoring.diagnosing.installation import examine
from tests.fixtures.waiting import eventually
from tests.upgrades.blocking import tables_read_by_migrations
from tests.upgrades.releases import OLDER_COMMIT, RELEASES, ROOT, Version, as_cases, check_out

APPLICATION = str(Path(__file__).with_name("interrupted.py"))
# Their rows describe the schema, or have been converted.
REPLACED = ("schema_migrations", "schema_objects", "ended_sessions", "ring")
# These columns have only described what a process can do.
DROPPED = ["knows_relay"]
IS_ALONE = "SELECT FROM pg_stat_activity WHERE datname = current_database() HAVING count(*) = 1"


async def fetch(conn, statement, params=None):
    return await (await conn.execute(statement, params)).fetchall()


async def contents(conn):
    """Return the rows of all tables, and of the views of jobs and items."""
    names = await fetch(
        conn,
        "SELECT relname FROM pg_class WHERE relnamespace = 'awa'::regnamespace"
        " AND (relkind = 'r' OR relname IN ('jobs', 'batch_operation_items'))"
        " AND relname <> ALL (%s)",
        [list(REPLACED)],
    )
    query = sql.SQL("SELECT to_jsonb(t) - %s::text[] FROM awa.{} t")
    return {
        name: [row for (row,) in await fetch(conn, query.format(sql.Identifier(name)), [DROPPED])]
        for (name,) in names
    }


def is_kept(row, rows):
    """Return whether a row exists with the same values. Schedules keep some in `options`."""
    found = [(new.get("options") or {}) | new for new in rows]
    return any(all(new.get(name) == value for name, value in row.items()) for new in found)


def schema_of(url, binaries):
    command = [(binaries or find_binaries()).bin_dir / "pg_dump", "--schema-only", "-n", "awa", url]
    dumped = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    return [line for line in dumped.splitlines() if not line.startswith("\\")]


@pytest.mark.slow
@pytest.mark.parametrize("storage", [LANES, pytest.param(CANONICAL, marks=pytest.mark.long)])
@pytest.mark.parametrize("release", as_cases(RELEASES), ids=lambda commit: commit[:8])
async def test_filled_database_of_a_release_opens_whole(
    release, storage, empty_database_url, pg_binaries
):
    url = empty_database_url
    old = Version(check_out(release), url)
    old.migrate("--storage", storage)
    old.run(APPLICATION, "fill")
    async with await connect(url) as conn:
        await eventually(lambda: fetch(conn, IS_ALONE))  # its last statements may still commit
        await conn.execute("CREATE VIEW public.report AS SELECT id FROM awa.jobs")
        await conn.execute("UPDATE awa.runtimes SET heartbeat_at = now() - interval '1 hour'")
        await conn.execute("DELETE FROM awa.leases")
        before = await contents(conn)
        assert len({job["state"] for job in before["jobs"]}) == 8
        assert await tables_read_by_migrations(url) == []

        announced = await pending(conn)
        assert await migrate(conn) == announced
        assert await pending(conn) == []
        after = await contents(conn)
        for table, rows in before.items():
            assert len(after[table]) == len(rows), table
            assert [row for row in rows if not is_kept(row, after[table])] == [], table
        assert [f.code for f in await examine(conn) if f.code.startswith("schema_")] == []

        producer = old if release == OLDER_COMMIT else Version(ROOT, url)
        producer.run(APPLICATION, "enqueue")
        assert await fetch(conn, "SELECT count(*) FROM awa.jobs WHERE queue = 'late'") == [(10,)]
        Version(ROOT, url).run(APPLICATION, "finish")

        upgraded = schema_of(url, pg_binaries)
        await conn.execute("DROP VIEW public.report; DROP SCHEMA awa CASCADE")
        await migrate(conn, storage)
        assert upgraded == schema_of(url, pg_binaries)


@pytest.fixture
async def format_1(empty_database_url):
    Version(check_out(RELEASES[0]), empty_database_url).migrate()
    async with await connect(empty_database_url) as conn:
        yield conn


async def test_format_1_is_reported_with_the_remedy(format_1):
    with pytest.raises(SchemaNotMigrated, match="earlier release") as refused:
        await check_schema(format_1)
    assert refused.value.hint == "run: awa migrate"
    assert (await examine(format_1))[-1].command == "awa migrate"
    with pytest.raises(Exception, match="for an empty database"):
        await format_1.execute(render_sql())
    await format_1.execute("ROLLBACK")
    await format_1.execute("DELETE FROM awa.schema_migrations WHERE name = '0018_undo'")
    with pytest.raises(SchemaNotMigrated, match="not the migrations of its release"):
        await migrate(format_1)


async def test_format_1_with_copies_of_one_claim_gets_its_unique_index(format_1):
    await format_1.execute(
        "INSERT INTO awa.lane_claims (claim_no, cursor, claimed_at, lane_id, jobs, slot, seqs,"
        " seen, owed) SELECT 1, 1, now(), 1, 0, 0, '{}', pg_current_snapshot(), '{}'"
        " FROM generate_series(1, 3)"
    )
    await migrate(format_1)
    assert await fetch(format_1, "SELECT count(DISTINCT tiebreaker) FROM awa.lane_claims") == [(3,)]
