"""Record why a change is made. The triggers of the timeline read it from the transaction."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from awa.core.checks import check_reason
from awa.core.db import run
from awa.core.db.run import Connection


@asynccontextmanager
async def because(conn: Connection, reason: str | None) -> AsyncIterator[None]:
    """Run the block in a transaction with this reason, if there is one. Raises ValidationError."""
    if (reason := check_reason(reason)) is None:
        yield
        return
    async with conn.transaction():
        await run.value(conn, "awa.set_reason", {"reason": reason})
        yield
