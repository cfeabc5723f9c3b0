"""Run migrations whose work grows with the stored jobs, while producers and workers go on.

Such a migration starts with the line `-- concurrently`. Each statement runs on its own:

- `CREATE INDEX name ON awa.table …` is built concurrently, one partition after the other.
- `UPDATE` and `DELETE` are repeated until they change no row.
- Any other statement is a short transaction.

After an interruption, the migration starts again, so its statements must be repeatable. Nothing
relies on the session, so it also works behind a pooler.
See docs/internals/deployment.md#migrations.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Final
from uuid import uuid4

from psycopg.errors import QueryCanceled

from awa.core.db import run
from awa.core.db.errors import mapped_errors
from awa.core.db.run import Connection
from awa.core.db.schema_locks import changed_by, patiently, prepare
from awa.core.errors import DatabaseError
from awa.core.logs import Log

# Recorded in place of the checksum. Before a program builds an index, it adds a token of its own.
# That keeps other programs from starting the same build until the server shows its lock.
UNFINISHED: Final = "unfinished"
BUILD_START_S: Final = 2.0
OTHERS_CHECK_S: Final = 0.2

_STATEMENT = re.compile(r"\w(?:\$\$.*?\$\$|'[^']*'|[^;])*", re.S)
_INDEX = re.compile(
    r"CREATE\s+(?P<kind>(?:UNIQUE\s+)?INDEX)\s+(?P<name>\w+)\s+ON\s+(?P<table>awa\.\w+)"
    r"(?P<definition>.*)",
    re.S,
)

Mark = Callable[[str], Awaitable[None]]

log = Log("awa")


def is_concurrent(source: str) -> bool:
    """Return whether a migration runs after the others, outside of their transaction."""
    return source.startswith("-- concurrently\n")


def statements(source: str) -> list[str]:
    """Return the statements of a migration, without comments."""
    return _STATEMENT.findall(re.sub(r"(?m)(^|\s)-- .*", "", source))


async def apply(conn: Connection, source: str, mark: Mark) -> None:
    """Run a concurrent migration. `mark` records a text in place of its checksum."""
    token = f"{UNFINISHED} {uuid4()}"
    for statement in statements(source):
        while await patiently(conn, partial(_step, conn, statement, mark, token)):
            pass


async def _step(conn: Connection, statement: str, mark: Mark, token: str, wait_ms: int) -> bool:
    """Do the next part of a statement. Returns whether there may be more."""
    index = _INDEX.fullmatch(statement)
    if not index and re.match(r"CREATE\s+(UNIQUE\s+)?INDEX", statement):
        raise DatabaseError(f"expected CREATE INDEX name ON awa.table, got: {statement}")
    async with conn.transaction():
        await run.script(conn, "db/migrations_table")
        marks = {"token": token, "start_s": BUILD_START_S}
        if await run.value(conn, "db/is_being_indexed", marks):
            command = None
        else:
            if not index:
                await prepare(conn, changed_by([statement]), wait_ms)
                return await _execute(conn, statement) > 0 and statement.startswith(
                    ("UPDATE", "DELETE", "WITH")
                )
            command = await run.value(conn, "db/next_index_step", index.groupdict())
            if command is None:
                return False
            if " CONCURRENTLY " not in command:
                await prepare(conn, changed_by([statement]), wait_ms)
                await _execute(conn, command)
                return True
            await mark(token)
    if command is None:
        await asyncio.sleep(OTHERS_CHECK_S)
    else:
        await _build(conn, command)
    return True


async def _build(conn: Connection, command: str) -> None:
    log.info("running %s", " ".join(command.split()))
    try:
        async with _without_time_limits(conn):
            await _execute(conn, command)
    except DatabaseError as error:
        if not isinstance(error.__cause__, QueryCanceled):
            raise
        raise DatabaseError(
            f"an index wasn't finished: {error.message}",
            hint="run `awa migrate` again; if the role has a statement_timeout, connect to the "
            "server directly and not through a pooler",
        ) from error.__cause__


@asynccontextmanager
async def _without_time_limits(conn: Connection) -> AsyncIterator[None]:
    before = await run.rows(conn, "db/lift_limits", {"pid": conn.info.backend_pid})
    try:
        yield
    finally:
        if not conn.closed:
            names, values = ([row[key] for row in before] for key in ("name", "setting"))
            await run.value(conn, "db/restore_limits", {"names": names, "values": values})


async def _execute(conn: Connection, statement: str) -> int:
    with mapped_errors():
        return (await conn.execute(statement, prepare=False)).rowcount
