"""Drain while another session keeps an old snapshot open."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from psycopg import IsolationLevel

from bench.figures import in_turns, median, rate
from bench.lines import Figure, Line, at_least
from bench.peers import AWA, run
from bench.rows.steps import fill
from bench.statements import statement
from bench.testbed import Testbed

LINES = (
    Line(
        "reader",
        "reader",
        "drain while another session keeps an old snapshot",
        (at_least(0.9, of="without"),),
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Compare the drain with and without it."""
    count = testbed.scaled(100_000, 2_000)
    seen = in_turns(
        testbed.rounds,
        {
            "without": partial(_drain, testbed, count, reader=False),
            "with": partial(_drain, testbed, count, reader=True),
        },
    )
    return {"reader": Figure(median(seen["with"]), "jobs/s", median(seen["without"]))}


def _drain(testbed: Testbed, count: int, *, reader: bool) -> float:
    with testbed.fresh(AWA) as url, _reader(testbed, url, wanted=reader):
        fill(url, AWA, count)
        return rate(count, run(AWA, "drain", url, count=count)["seconds"])


@contextmanager
def _reader(testbed: Testbed, url: str, *, wanted: bool) -> Iterator[None]:
    with testbed.connect(url) as connection:
        if not wanted:
            yield
            return
        connection.isolation_level = IsolationLevel.REPEATABLE_READ
        with connection.transaction():
            connection.execute(statement("count_jobs").encode())
            yield
