"""plpgsql_check finds no error in Awa's functions.

PostgreSQL resolves the names in a PL/pgSQL statement only when it runs, so a mistake in a rare
branch can pass all other tests. The embedded server lacks the extension: run `make sql-check`.
"""

import os

import pytest
from psycopg import AsyncConnection

from awa.core.db import migrate

# A trigger function is checked with the table and the transition tables of each of its triggers.
# One that serves several tables has branches for their columns, so an error must occur with all.
ERRORS = """
    SELECT routine.proname, problem.lineno, problem.message
      FROM pg_proc routine
      JOIN pg_language ON pg_language.oid = routine.prolang
      LEFT JOIN pg_trigger ON tgfoid = routine.oid AND tgparentid = 0
     CROSS JOIN plpgsql_check_function_tb(
           routine.oid::regprocedure, coalesce(tgrelid, 0), fatal_errors => false,
           oldtable => tgoldtable, newtable => tgnewtable) problem
     WHERE routine.pronamespace = 'awa'::regnamespace AND lanname = 'plpgsql'
       AND (routine.prorettype <> 'trigger'::regtype OR tgrelid IS NOT NULL)
       AND problem.level = 'error'
     GROUP BY routine.oid, routine.proname, problem.lineno, problem.message
    HAVING count(DISTINCT pg_trigger.oid)
           = (SELECT count(*) FROM pg_trigger WHERE tgfoid = routine.oid AND tgparentid = 0)
"""
MISTAKES = """
    CREATE SCHEMA awa;
    CREATE TABLE awa.orders (id int);
    CREATE FUNCTION awa.rare_branch() RETURNS void LANGUAGE plpgsql AS $$
        BEGIN IF random() = 0 THEN PERFORM missing FROM awa.orders; END IF; END $$;
    CREATE FUNCTION awa.on_insert() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN PERFORM new.missing; RETURN new; END $$;
    CREATE TRIGGER on_insert BEFORE INSERT ON awa.orders
        FOR EACH ROW EXECUTE FUNCTION awa.on_insert();
"""


@pytest.fixture
async def checker(empty_database_url):
    """A connection to an empty database with the extension."""
    async with await AsyncConnection.connect(empty_database_url, autocommit=True) as conn:
        available = await conn.execute("SELECT name FROM pg_available_extensions")
        if ("plpgsql_check",) not in await available.fetchall():
            reason = "the server lacks plpgsql_check; Debian has postgresql-15-plpgsql-check"
            if os.environ.get("AWA_TEST_PLPGSQL_CHECK") == "required":
                pytest.fail(reason)
            pytest.skip(reason)
        await conn.execute("CREATE EXTENSION plpgsql_check")
        yield conn


async def find_errors(conn: AsyncConnection) -> list[tuple[str, int, str]]:
    """Return the function, the line and the message of each error."""
    cursor = await conn.execute(ERRORS)
    return await cursor.fetchall()


@pytest.mark.parametrize("storage", migrate.STORAGES)
async def test_functions_have_no_errors(checker, storage) -> None:
    await migrate.migrate(checker, storage)
    errors = await find_errors(checker)
    assert not errors, "\n".join("awa.{}, line {}: {}".format(*error) for error in errors)


async def test_mistakes_in_functions_and_triggers_are_found(checker) -> None:
    await checker.execute(MISTAKES)
    assert {name for name, _, _ in await find_errors(checker)} == {"rare_branch", "on_insert"}
