"""Awa's statements run without JIT, and the setting reaches nobody else."""

import asyncio
from contextlib import ExitStack

import psycopg
import pytest
from psycopg import sql
from psycopg_pool import AsyncConnectionPool

import awa
from awa.core.db import catalog, jit, run
from awa.core.db.errors import sqlstate
from tests.fixtures.pools import TERMINATE
from tests.fixtures.server_defaults import set_defaults
from tests.fixtures.waiting import eventually, until
from tests.pooler.conftest import SERVER_CONNECTIONS, pooler

SETTING = sql.SQL("SELECT current_setting('jit') AS jit")
OFF = [{"jit": "off"}]
LOCK = sql.SQL("SELECT pg_advisory_xact_lock(7)")


@pytest.fixture
def url(database_url: str, pooled_url: str) -> str:
    """The URL of a pooler whose sessions have JIT on."""
    set_defaults(database_url, {"jit": "on"})
    with psycopg.connect(database_url) as admin:
        admin.execute(TERMINATE)  # the pooler opened sessions with the old defaults
    return pooled_url


async def own_setting(conn: run.Connection) -> str:
    """Return the setting that the application's statements have."""
    (value,) = await (await conn.execute("SHOW jit")).fetchone()
    return value


async def test_each_way_to_run_a_statement_turns_jit_off(url: str) -> None:
    async with awa.AsyncClient(url) as client, client.connection() as conn:
        assert await run.rows_of(conn, SETTING) == OFF
        assert await run.rows_of_all(conn, [(SETTING, None)] * 2) == [OFF, OFF]
        assert await run.together(conn, [(SETTING, None)]) == [OFF]
        assert await run.together(conn, [run.BEGIN, (SETTING, None), run.COMMIT]) == [[], OFF, []]
    with ExitStack() as stack:
        for _ in range(SERVER_CONNECTIONS):
            other = stack.enter_context(psycopg.connect(url))
            assert other.execute("SHOW jit").fetchone() == ("on",)


@pytest.mark.parametrize("chosen", ["on", "off"])
async def test_transaction_of_the_application_keeps_its_setting(url: str, chosen: str) -> None:
    async with awa.AsyncClient(url) as client, client.transaction() as tx:
        assert await own_setting(tx.connection) == "on"
        await tx.execute(f"SET LOCAL jit = {chosen}")
        assert await run.rows_of(tx.connection, SETTING) == OFF
        assert await run.rows_of_all(tx.connection, [(SETTING, None)]) == [OFF]
        job = await tx.insert({}, kind="k", unique_opts={})
        await client.cancel(job, connection=tx)
        with pytest.raises(awa.NotFound):
            await client.cancel(job.id + 1, connection=tx)
        await client.set_cron_job("daily", "0 0 * * *", {}, kind="k", connection=tx)
        assert await own_setting(tx.connection) == chosen


async def test_tasks_that_share_a_connection_keep_their_own_settings(url: str) -> None:
    async with awa.AsyncClient(url) as client, client.transaction() as tx:
        calls = [run.rows_of, lambda conn, _: own_setting(conn)] * 5
        seen = await asyncio.gather(*(call(tx.connection, SETTING) for call in calls))
    assert seen == [OFF, "on"] * 5


@pytest.mark.parametrize("autocommit", [True, False])
async def test_pool_of_the_application_keeps_its_setting(database_url: str, autocommit) -> None:
    options = {"autocommit": autocommit, "options": "-c jit=on", "prepare_threshold": 1}
    async with (
        AsyncConnectionPool(database_url, min_size=1, kwargs=options, open=False) as pool,
        awa.AsyncClient(pool) as client,
        client.connection() as conn,
    ):
        for _ in range(3):  # the driver prepares it
            assert await run.rows_of(conn, SETTING) == OFF
        assert await own_setting(conn) == "on"


@pytest.mark.parametrize("threshold", [0, 1])
async def test_statement_runs_again_after_its_preparation_has_failed(database_url, conn, threshold):
    await conn.execute("CREATE TABLE orders ()")
    statement = sql.SQL("SELECT count(*) FROM orders")
    options = {"autocommit": True, "options": "-c lock_timeout=10", "prepare_threshold": threshold}
    async with (
        AsyncConnectionPool(database_url, min_size=1, kwargs=options, open=False) as pool,
        awa.AsyncClient(pool) as client,
        client.connection() as own,
    ):
        for _ in range(threshold):
            await run.rows_of(own, statement)
        async with conn.transaction():
            await conn.execute("LOCK orders")
            with pytest.raises(awa.AwaError):
                await run.rows_of(own, statement)
        for _ in range(3):
            assert await own_setting(own)
            assert await run.rows_of(own, statement) == [{"count": 0}]


async def test_statement_holds_no_lock_while_the_event_loop_is_blocked(url, database_url) -> None:
    """In a pipeline of psycopg, the statement's transaction would wait for the next turn."""
    async with awa.AsyncClient(url) as client, client.connection() as conn:
        with psycopg.connect(database_url, autocommit=True) as other:
            other.execute("CREATE SEQUENCE runs")
            statement = LOCK + sql.SQL(", nextval('runs')")
            running = asyncio.create_task(run.rows_of(conn, statement))
            await asyncio.sleep(0)  # its only turn
            until(lambda: other.execute("SELECT is_called FROM runs").fetchone()[0])
            other.execute("SET lock_timeout = '60s'")
            other.execute(LOCK)
            await running


async def test_connection_is_usable_after_errors_and_a_cancellation(url, conn) -> None:
    await conn.execute("CREATE TABLE once (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
    errors = {"SELECT 1 / 0": "22012", "INSERT INTO once VALUES (1), (1)": "23505"}
    waiting = "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
    async with awa.AsyncClient(url) as client, client.connection() as own:
        for statement, code in errors.items():
            with pytest.raises(awa.AwaError) as raised:
                await run.rows_of(own, sql.SQL(statement))
            assert sqlstate(raised.value) == code
        async with conn.transaction():
            await conn.execute(LOCK)
            blocked = asyncio.create_task(run.rows_of(own, LOCK))
            await eventually(lambda: run.rows_of(conn, waiting))
            blocked.cancel()
            await asyncio.wait([blocked])
        assert await run.rows_of(own, SETTING) == OFF


async def test_error_of_a_lost_connection_has_the_servers_reason(url: str) -> None:
    async with awa.AsyncClient(url) as client:
        with pytest.raises(awa.DatabaseError) as raised:
            async with client.connection() as conn:
                await run.rows_of(conn, sql.SQL("SELECT pg_terminate_backend(pg_backend_pid())"))
        assert sqlstate(raised.value) == "57P01"
        assert await client.list_cron_jobs() == []


async def test_single_statements_work_in_statement_mode(database_url: str) -> None:
    with pooler(database_url, "statement") as url:
        async with awa.AsyncClient(url) as client, client.connection() as conn:
            assert await run.rows_of(conn, SETTING) == OFF


async def test_statements_are_sent_alone_if_the_driver_has_changed(url, monkeypatch) -> None:
    assert jit.IS_SUPPORTED
    monkeypatch.setattr(jit, "IS_SUPPORTED", False)
    async with awa.AsyncClient(url) as client, client.connection() as conn:
        assert await run.rows_of(conn, SETTING) == [{"jit": "on"}]


def test_statements_for_every_job_exist() -> None:
    assert all(map(catalog.text, jit.FOR_EVERY_JOB))


async def test_functions_turn_jit_off_unless_they_can_be_inlined(conn) -> None:
    """Other programs call them with their own settings."""
    compiled = await conn.execute(
        "SELECT proname FROM pg_proc WHERE pronamespace = 'awa'::regnamespace AND prokind = 'f'"
        " AND prosqlbody IS NULL AND NOT coalesce('jit=off' = ANY (proconfig), false)"
    )
    assert await compiled.fetchall() == []
