"""Drain while a transaction that has written into the lane stays open, after 10,000 rolled back
enqueues.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from bench.figures import in_turns, median, rate
from bench.lines import Figure, Line, at_least
from bench.peers import AWA, run
from bench.rows.steps import fill
from bench.statements import statement
from bench.testbed import Testbed

QUEUE = {"queue": "bench"}
USED_BEFORE_JOBS = 100

LINES = (
    Line(
        "open-writer",
        "open-writer",
        "drain with a write transaction open and 10,000 enqueues rolled back",
        (at_least(0.8, of="without"),),
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Compare the drain with and without them."""
    count = testbed.scaled(100_000, 2_000)
    abandoned = testbed.scaled(10_000, 200)
    seen = in_turns(
        testbed.rounds,
        {
            "without": partial(_drain, testbed, count, 0, open_writer=False),
            "with": partial(_drain, testbed, count, abandoned, open_writer=True),
        },
    )
    return {"open-writer": Figure(median(seen["with"]), "jobs/s", median(seen["without"]))}


def _drain(testbed: Testbed, count: int, abandoned: int, *, open_writer: bool) -> float:
    """The open transaction begins first. Half of the rolled back enqueues come before the jobs."""
    with testbed.fresh(AWA) as url:
        fill(url, AWA, USED_BEFORE_JOBS)
        with _open_writer(testbed, url, wanted=open_writer):
            _abandon(testbed, url, abandoned // 2)
            fill(url, AWA, count)
            _abandon(testbed, url, abandoned // 2)
            drained = run(AWA, "drain", url, count=count + USED_BEFORE_JOBS)
    return rate(count + USED_BEFORE_JOBS, drained["seconds"])


@contextmanager
def _open_writer(testbed: Testbed, url: str, *, wanted: bool) -> Iterator[None]:
    """Keep a transaction with an uncommitted job open until the block ends."""
    with testbed.connect(url) as connection:
        if not wanted:
            yield
            return
        with connection.transaction(force_rollback=True):
            connection.execute(statement("enqueue_one").encode(), QUEUE)
            yield


def _abandon(testbed: Testbed, url: str, enqueues: int) -> None:
    """Enqueue single jobs and roll each back."""
    with testbed.connect(url) as connection, connection.pipeline():
        for _ in range(enqueues):
            with connection.transaction(force_rollback=True):
                connection.execute(statement("enqueue_one").encode(), QUEUE)
