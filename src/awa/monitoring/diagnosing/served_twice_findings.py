"""Findings about a queue that has its own worker, and is also served with `--all-queues`."""

from collections.abc import Iterator
from typing import Final

from awa.core.all_queues import served_twice_words
from awa.core.db.reading import Query
from awa.core.db.run import Row
from awa.monitoring.findings import Finding, Severity

QUEUES_MAX_ROWS: Final = 1_000


def query() -> Query[list[Row]]:
    """Return the query for `about_served_twice`."""
    return Query("engine/served_twice", {"runtime": None, "max_rows": QUEUES_MAX_ROWS}, list)


def about_served_twice(rows: list[Row]) -> Iterator[Finding]:
    """Report the queues in which the slots and rate of their own workers are no limit."""
    for row in rows:
        queue = row["queue"]
        words = served_twice_words(queue)
        yield Finding(
            "queue_served_twice",
            Severity.WARNING,
            words.title,
            words.detail,
            words.next_step,
            words.command,
            page="queues",
            queues=(queue,),
            subject=queue,
        )
