"""Drain while another session keeps an old snapshot open."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from psycopg import IsolationLevel

from bench.arena import Arena
from bench.figures import in_turns, median, rate
from bench.peers import AWA, run
from bench.rows.steps import fill
from bench.statements import statement
from bench.wanted import Figure, Line, at_least

LINES = (
    Line(
        "reader",
        "reader",
        "drain while another session keeps an old snapshot",
        (at_least(0.9, of="without"),),
    ),
)


def measure(arena: Arena) -> dict[str, Figure]:
    """Compare the drain with and without it."""
    count = arena.scaled(100_000, 2_000)
    seen = in_turns(
        arena.rounds,
        {
            "without": partial(_drain, arena, count, reader=False),
            "with": partial(_drain, arena, count, reader=True),
        },
    )
    return {"reader": Figure(median(seen["with"]), "jobs/s", median(seen["without"]))}


def _drain(arena: Arena, count: int, *, reader: bool) -> float:
    with arena.fresh(AWA) as url, _reader(arena, url, wanted=reader):
        fill(url, AWA, count)
        return rate(count, run(AWA, "drain", url, count=count)["seconds"])


@contextmanager
def _reader(arena: Arena, url: str, *, wanted: bool) -> Iterator[None]:
    with arena.connect(url) as connection:
        if not wanted:
            yield
            return
        connection.isolation_level = IsolationLevel.REPEATABLE_READ
        with connection.transaction():
            connection.execute(statement("count_jobs").encode())
            yield
