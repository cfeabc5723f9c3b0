"""Count the rows and buffers that each statement reads in Awa's tables and indexes."""

import re
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import NamedTuple
from unittest import mock

from psycopg import AsyncCursor, sql
from psycopg.rows import tuple_row

from awa.core.db import run

# The counters include functions and triggers, but not the catalog, whose caches would vary. The
# two narrow tables with a row for each lane are often read whole, so only their buffers count.
COUNTERS = """
    SELECT sum(pg_stat_get_xact_tuples_returned(c.oid))
               FILTER (WHERE c.relname !~ '^(lanes|checked_claims)')::bigint,
           sum(pg_stat_get_xact_blocks_fetched(c.oid))::bigint
      FROM pg_class c WHERE c.relnamespace = 'awa'::regnamespace
"""
STATEMENT_NAME = re.compile(r"/\* awa:(\S+)|[A-Z *]+(awa\.\w+)\(")


class Cost(NamedTuple):
    """What a number in the meter counts."""

    step: str
    statement: str
    unit: str


class Meter:
    """The reads of all connections of this process, by step and statement."""

    def __init__(self) -> None:
        self.reads: Counter[Cost] = Counter()

    @contextmanager
    def step(self, step: str) -> Iterator[None]:
        """Count the statements of this block, which must have some."""
        execute = AsyncCursor.execute

        async def counters(conn):
            cursor = await execute(conn.cursor(row_factory=tuple_row), COUNTERS)
            return await cursor.fetchone()

        async def counted(cursor, query, *args, **kwargs):
            conn = cursor.connection
            text = query.as_string(conn) if isinstance(query, sql.Composable) else str(query)
            name = STATEMENT_NAME.search(text)
            # No query may precede SET TRANSACTION.
            if name is None or "SET TRANSACTION" in text:
                return await execute(cursor, query, *args, **kwargs)
            # Between transactions, the server can reset the counters.
            async with nullcontext() if run.in_transaction(conn) else conn.transaction():
                before = await counters(conn)
                await execute(cursor, query, *args, **kwargs)
                after = await counters(conn)
            for unit, first, last in zip(("rows", "buffers"), before, after, strict=True):
                self.reads[Cost(step, name[1] or name[2], unit)] += last - first
            return cursor

        with mock.patch.object(AsyncCursor, "execute", counted):
            yield
        assert any(cost.step == step for cost in self.reads), f"{step} ran no statement"
