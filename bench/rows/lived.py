"""Reads, claims and pruning on a database that has been lived in, at two sizes.

The server has PostgreSQL's default settings. Everything is measured with the statistics of the
empty database, and again after ANALYZE. The worse of the two results counts. Both sizes are measured
in turns, because the machine's speed varies by more than the budgets allow.
"""

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any
from uuid import UUID

from awa.batch.preview.preview import preview
from awa.core.db.run import Connection
from awa.jobs import read as read_jobs
from bench.figures import in_turns, median
from bench.lines import Figure, Line, at_most
from bench.peers import AWA
from bench.rows import lived_in, pages
from bench.rows.engine import claim, complete, enqueue
from bench.rows.lived_in import Session
from bench.statements import statement
from bench.testbed import Testbed

QUERIES = {
    "plain": "select state, count(*) from plain_jobs group by state",
    "counts": "select state, count(*) from awa.jobs group by state",
    "available": "select id, args from awa.jobs where state = 'available'",
    "by id": "select * from awa.jobs where id = 1",
    "by queue and kind": "select id from awa.jobs where queue = 'queue-3' and kind = 'kind_1'",
}
# The first calls of a session plan their statements.
CLAIMS = 60

Times = dict[str, float]

LINES = (
    Line(
        "lived-counts",
        "lived",
        "count by state in awa.jobs after 150,000 jobs with single claims",
        (at_most(20, of="a plain table"),),
    ),
    Line(
        "lived-available",
        "lived",
        "the same database: available jobs in awa.jobs",
        (at_most(1.5, of="a tenth of the history"),),
    ),
    Line(
        "lived-claim",
        "lived",
        "the same database: claim and complete a job",
        (at_most(1.5, of="a tenth of the history"),),
    ),
    Line(
        "lived-growth",
        "lived",
        "the same database: the query, page, preview or prune that grows most",
        (at_most(12, of="a tenth of the history"),),
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Compare the view with a plain table, and each time with that of a tenth of the history."""
    jobs = testbed.scaled(150_000, 1_000)
    small: dict[str, Times] = {}
    large: dict[str, Times] = {}
    with (
        testbed.with_defaults() as defaults,
        _lived_in(defaults, "small", jobs // 10) as short,
        _lived_in(defaults, "large", jobs) as long,
    ):
        looks = {url: partial(_look, defaults, url, runtime) for url, runtime in (short, long)}
        for statistics in "stale", "fresh":
            seen = in_turns(testbed.rounds, looks)
            small[statistics], large[statistics] = map(_medians, seen.values())
            for url in looks:
                with defaults.connect(url) as session:
                    session.execute("analyze")
    for statistics, times in large.items():
        for name, took_ms in times.items():
            before_ms = small[statistics][name]
            testbed.log(f"{name}, {statistics} statistics: {before_ms:.1f} and {took_ms:.1f} ms")

    def growth(*names: str) -> Figure:
        return _worst(
            [
                Figure(times[name], "ms", small[statistics][name], f"{name}, {statistics}")
                for statistics, times in large.items()
                for name in names or times
                if name in times and name != "plain"
            ]
        )

    counts = [Figure(ms["counts"], "ms", ms["plain"], name) for name, ms in large.items()]
    return {
        "lived-counts": _worst(counts),
        "lived-available": growth("available"),
        "lived-claim": growth("claim"),
        "lived-growth": growth(),
    }


def _worst(figures: list[Figure]) -> Figure:
    return max(figures, key=lambda figure: figure.ratio or 0.0)


def _medians(rounds: list[Times]) -> Times:
    return {name: median([times[name] for times in rounds]) for name in rounds[0]}


@contextmanager
def _lived_in(testbed: Testbed, name: str, jobs: int) -> Iterator[tuple[str, UUID]]:
    """Yield the URL of a database with this many completed jobs, and its runtime."""
    with testbed.fresh(AWA, name) as url:
        with testbed.connect(url) as session:
            session.execute(statement("keep_statistics").encode())
            session.execute("analyze")
            runtime_id = lived_in.build(session, jobs)
            session.execute(statement("plain_jobs").encode())
            session.execute(statement("copy_to_plain").encode())
            session.execute("vacuum analyze plain_jobs")
        yield url, runtime_id


def _look(testbed: Testbed, url: str, runtime_id: UUID) -> Times:
    looks = testbed.scaled(5, 1)
    with testbed.connect(url) as session:
        times = {
            name: _median_ms(partial(session.execute, query.encode(), prepare=False), looks)
            for name, query in QUERIES.items()
        }
        enqueue(session, "queue-0", CLAIMS)
        times["claim"] = _median_ms(partial(_work, session, runtime_id), CLAIMS)
        times["prune"] = _median_ms(partial(_retire, session), looks)
    seen = asyncio.run(pages.look(url, console_reads(), looks))
    return times | {name: median(took_ms) for name, took_ms in seen.items()}


def console_reads() -> dict[str, pages.Read]:
    """Return the console's queries and two previews, by name."""
    reads = {name: read for name, read in pages.reads_of(0).items() if not name.endswith(" job")}
    return reads | {
        "a job": lambda conn: read_jobs.detail(conn, 1),
        "preview of a queue": partial(_preview, {"queue": "queue-3"}),
        "preview of a kind": partial(_preview, {"kind": "noop"}),
    }


def _work(session: Session, runtime_id: UUID) -> None:
    complete(session, claim(session, "queue-0", 1, runtime_id)[0], runtime_id)


def _retire(session: Session) -> None:
    """Do the step of pruning that reads the slot and copies its live jobs, and take it back."""
    with session.transaction(force_rollback=True):
        session.execute("select awa.rotate(0, 0)")
        ((result,),) = session.execute("select awa.prune_slot(0, 0, 1000)")
    if result != "more":
        raise RuntimeError(f"the slot wasn't retired: {result}")


async def _preview(job_filter: dict[str, str], conn: Connection) -> None:
    await preview(conn, "set_priority", job_filter, {"priority": 1})


def _median_ms(action: Callable[[], Any], times: int) -> float:
    took_ms = []
    for _ in range(times):
        began = time.monotonic()
        action()
        took_ms.append((time.monotonic() - began) * 1000)
    return median(took_ms)
