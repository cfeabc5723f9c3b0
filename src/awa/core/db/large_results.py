"""Receive a large result without a turn of the event loop for each 16 KB of it.

libpq reads that much at a time, and psycopg then asks the event loop whether there is more. For a
claim of jobs with 10 KB of arguments, these turns cost as much as parsing them. They also keep the
server waiting while handlers run.

psycopg doesn't document `wait`. If it stops calling it, or uses other values, nothing is skipped.
"""

from collections.abc import Generator
from selectors import EVENT_READ
from typing import Any, Final

import psycopg

from awa.core.db.dead_connections import has_input

# Other tasks get their turn after this many reads.
READS_MAX: Final = 32


class EagerConnection(psycopg.AsyncConnection[Any]):
    """A connection that goes on reading while the socket has data."""

    async def wait[T](self, gen: Generator[Any, Any, T], *args: Any, **options: Any) -> T:
        """Run the steps of a statement."""
        return await super().wait(_reading_on(gen, self), *args, **options)


def _reading_on[T](steps: Generator[Any, Any, T], conn: EagerConnection) -> Generator[Any, Any, T]:
    """Pass on what psycopg's steps wait for, unless it is input that has already arrived."""
    try:
        event = next(steps)
        while True:
            event = steps.send((yield event))
            for _ in range(READS_MAX):
                if event != EVENT_READ or not has_input(conn):
                    break
                event = steps.send(EVENT_READ)
    except StopIteration as end:
        result: T = end.value
        return result
