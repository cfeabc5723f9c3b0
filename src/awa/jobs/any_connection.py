"""The parts of a job's change that depend on the connection, which may be the application's.

Its library decodes values in its own way, and its role may only be allowed to enqueue.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from psycopg.errors import InsufficientPrivilege

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine.change import no_job
from awa.core.engine.job_texts import decoded
from awa.core.errors import DatabaseError
from awa.core.job import Job, job_from_row


async def read_job(conn: Connection, job_id: int) -> Job[Any]:
    """Return a job without its result, alike for all libraries. Raises NotFound."""
    row = await run.row(conn, "jobs/job_with_texts", {"id": job_id})
    if row is None:
        raise no_job(job_id)
    return job_from_row(decoded(row))


@asynccontextmanager
async def naming_missing_role(conn: Connection, action: str) -> AsyncIterator[None]:
    """If the block lacks a privilege, raise an error that explains how to grant it."""
    try:
        yield
    except DatabaseError as error:
        if not isinstance(error.__cause__, InsufficientPrivilege):
            raise
        raise DatabaseError(
            f"{error.message}; it needs the rights of an operator to {action}",
            hint="as the owner of the schema, run: "
            f"SELECT awa.grant_role({await _quoted_role(conn)}, 'operator')",
        ) from error.__cause__


async def _quoted_role(conn: Connection) -> str:
    try:
        return str(await run.value(conn, "jobs/quoted_role"))
    except DatabaseError:  # the missing privilege has aborted the transaction
        return "'ROLE'"
