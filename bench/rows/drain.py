"""Enqueue empty jobs in bulk, and drain them with one worker process, from its start to the last
completion.

All settings and both storages take turns in one row, so that their rates can be compared. Slower
queues get fewer jobs, enough for a few seconds.
"""

import time
from collections.abc import Callable
from functools import partial
from typing import Any

from bench.figures import in_turns, rate
from bench.lines import Figure, Limit, Line, at_least
from bench.peers import AWA, AWA_CANONICAL, AWA_PG, GRAPHILE, PGQUEUER, node_systems
from bench.rows.steps import drain_defaults, fill_and_drain
from bench.statements import statement
from bench.testbed import Testbed

JOBS, QUICK_JOBS = 100_000, 1_000
FEWER_JOBS = {PGQUEUER: 30_000, AWA_PG: 15_000}
DEFAULTS_JOBS = {AWA: JOBS, PGQUEUER: 10_000}


def _line(key: str, what: str, *limits: Limit, of: str = "", repeats: bool = False) -> Line:
    return Line(key, "drain", f"empty jobs: {what}", limits, of, repeats_reference=repeats)


LINES = (
    _line("drain-graphile", "drain, tuned", of=GRAPHILE.name),
    _line("drain-pgqueuer", "drain, tuned", at_least(4, of=PGQUEUER.name)),
    _line("drain-awa-pg", "drain, tuned", at_least(12, of=AWA_PG.name)),
    _line("defaults-async", "drain of async handlers, defaults", of=PGQUEUER.name),
    _line("defaults-sync", "drain of synchronous handlers, defaults", of=PGQUEUER.name),
    _line(
        "defaults-threads",
        "drain of synchronous handlers, defaults",
        at_least(0.4, of="async handlers"),
        repeats=True,
    ),
    _line(
        "canonical-drain",
        "drain, tuned, canonical storage",
        at_least(1, of=PGQUEUER.name),
        repeats=True,
    ),
    _line("canonical-lanes", "drain, tuned, canonical storage", of="default storage", repeats=True),
    _line("bulk-pgqueuer", "bulk enqueue", of=PGQUEUER.name),
    _line("bulk-insert", "bulk enqueue", of="plain INSERT"),
    _line(
        "canonical-bulk",
        "bulk enqueue, canonical storage",
        at_least(1, of=PGQUEUER.name),
        repeats=True,
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Compare Awa's settings and storages with each other, and with the other queues."""
    steps: dict[str, Callable[[], Any]] = {
        f"{system.name} {kind}": partial(
            drain_defaults, testbed, system, testbed.scaled(jobs, QUICK_JOBS), sync=kind == "sync"
        )
        for kind in ("sync", "async")
        for system, jobs in reversed(DEFAULTS_JOBS.items())
    }
    for system in (AWA, AWA_CANONICAL, *node_systems(), PGQUEUER, AWA_PG):
        count = testbed.scaled(FEWER_JOBS.get(system, JOBS), QUICK_JOBS)
        steps[system.name] = partial(fill_and_drain, testbed, system, count)
    steps["insert"] = partial(_plain_insert_rate, testbed, testbed.scaled(JOBS, QUICK_JOBS))
    seen = in_turns(testbed.rounds, steps)

    def compared(own: str, other: str, field: str = "drained") -> Figure:
        values, references = ([getattr(one, field) for one in seen[name]] for name in (own, other))
        return Figure.of(values, "jobs/s", references)

    canonical = AWA_CANONICAL.name
    figures = {
        "drain-pgqueuer": compared("awa", "PgQueuer"),
        "drain-awa-pg": compared("awa", "awa-pg"),
        "defaults-async": Figure.of(seen["awa async"], "jobs/s", seen["PgQueuer async"]),
        "defaults-sync": Figure.of(seen["awa sync"], "jobs/s", seen["PgQueuer sync"]),
        "defaults-threads": Figure.of(seen["awa sync"], "jobs/s", seen["awa async"]),
        "canonical-drain": compared(canonical, "PgQueuer"),
        "canonical-lanes": compared(canonical, "awa"),
        "bulk-pgqueuer": compared("awa", "PgQueuer", "enqueued"),
        "bulk-insert": Figure.of([one.enqueued for one in seen["awa"]], "jobs/s", seen["insert"]),
        "canonical-bulk": compared(canonical, "PgQueuer", "enqueued"),
    }
    if GRAPHILE.name in seen:
        figures["drain-graphile"] = compared("awa", GRAPHILE.name)
    return figures


def _plain_insert_rate(testbed: Testbed, count: int) -> float:
    """Insert the same columns into a plain table with two indexes, in one statement."""
    with testbed.fresh(AWA) as url, testbed.connect(url) as connection:
        connection.execute(statement("plain_jobs").encode())
        began = time.monotonic()
        connection.execute(statement("plain_insert").encode(), {"jobs": count})
        return rate(count, time.monotonic() - began)
