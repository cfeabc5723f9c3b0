"""Reads, claims and pruning on a database that has been lived in, at two sizes.

The server has PostgreSQL's default settings. Everything is measured with the statistics of the
empty database, and again after ANALYZE. The worse of the two results counts.
"""

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import Any
from uuid import UUID

from awa.batch.preview import preview
from awa.core.db.run import Connection
from awa.jobs import read as read_jobs
from bench.arena import Arena
from bench.figures import median
from bench.peers import AWA
from bench.rows import lived_in, pages
from bench.rows.engine import claim, complete
from bench.rows.lived_in import Session
from bench.statements import statement
from bench.wanted import Figure

QUERIES = {
    "plain": "select state, count(*) from plain_jobs group by state",
    "counts": "select state, count(*) from awa.jobs group by state",
    "available": "select id, args from awa.jobs where state = 'available'",
    "by id": "select * from awa.jobs where id = 1",
    "by queue and kind": "select id from awa.jobs where queue = 'queue-3' and kind = 'kind_1'",
}
CLAIMS = 20

Times = dict[str, float]


def measure(arena: Arena) -> dict[str, Figure]:
    """Compare the view with a plain table, and each time with that of a tenth of the history."""
    jobs = arena.scaled(150_000, 1_000)
    with arena.with_defaults() as defaults:
        small, large = _times(defaults, jobs // 10), _times(defaults, jobs)
    for statistics, times in large.items():
        for name, took_ms in times.items():
            before_ms = small[statistics][name]
            arena.say(f"{name}, {statistics} statistics: {before_ms:.1f} and {took_ms:.1f} ms")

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


def _times(arena: Arena, jobs: int) -> dict[str, Times]:
    with arena.fresh(AWA) as url, arena.connect(url) as session:
        session.execute(statement("keep_statistics").encode())
        session.execute("analyze")
        runtime_id = lived_in.build(session, jobs)
        session.execute(statement("plain_jobs").encode())
        session.execute(statement("copy_to_plain").encode())
        session.execute("vacuum analyze plain_jobs")
        stale = _look(arena, url, runtime_id)
        session.execute("analyze")
        return {"stale": stale, "fresh": _look(arena, url, runtime_id)}


def _look(arena: Arena, url: str, runtime_id: UUID) -> Times:
    looks = arena.scaled(5, 1)
    with arena.connect(url) as session:
        times = {
            name: _median_ms(partial(session.execute, query.encode(), prepare=False), looks)
            for name, query in QUERIES.items()
        }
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
