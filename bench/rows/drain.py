"""Enqueue empty jobs in bulk, and drain them with one worker process, from its start to the last
completion.

All settings and both storages take turns in one row, so that their rates can be compared. Slower
queues get fewer jobs, enough for a few seconds.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from bench.arena import Arena
from bench.figures import in_turns
from bench.peers import AWA, AWA_CANONICAL, AWA_PG, GRAPHILE, PGQUEUER, node_systems
from bench.rows.steps import drain_defaults, fill_and_drain
from bench.wanted import Figure, Limit, Line, at_least

JOBS, QUICK_JOBS = 100_000, 1_000
FEWER_JOBS = {PGQUEUER: 30_000, AWA_PG: 15_000}
DEFAULTS_JOBS = {AWA: JOBS, PGQUEUER: 10_000}


def _line(key: str, what: str, *limits: Limit, of: str = "") -> Line:
    is_canonical = key.startswith("canonical")  # the default storage's lines show the reference
    return Line(key, "drain", f"empty jobs: {what}", limits, of, repeats_reference=is_canonical)


LINES = (
    _line("drain-graphile", "drain, tuned", of=GRAPHILE.name),
    _line("drain-pgqueuer", "drain, tuned", at_least(4, of=PGQUEUER.name)),
    _line("drain-awa-pg", "drain, tuned", at_least(12, of=AWA_PG.name)),
    _line("drain-defaults", "drain, tuned", of="defaults"),
    _line("drain-memory", "peak memory of the tuned worker"),
    _line("drain-cpu", "CPU time of the tuned worker and the server", of=PGQUEUER.name),
    _line("defaults-async", "drain of async functions, defaults", of=PGQUEUER.name),
    _line("defaults-plain", "drain of plain functions, defaults", of=PGQUEUER.name),
    _line("defaults-threads", "drain of plain functions, defaults", at_least(0.4, of="async")),
    _line("canonical-drain", "drain, tuned, canonical storage", at_least(1, of=PGQUEUER.name)),
    _line("canonical-lanes", "drain, tuned, canonical storage", of="default storage"),
    _line("bulk-pgqueuer", "bulk enqueue", of=PGQUEUER.name),
    _line("canonical-bulk", "bulk enqueue, canonical storage", at_least(1, of=PGQUEUER.name)),
)


def measure(arena: Arena) -> dict[str, Figure]:
    """Compare Awa's settings and storages with each other, and with the other queues."""
    steps: dict[str, Callable[[], Any]] = {
        f"{system.name} {kind}": partial(
            drain_defaults, arena, system, arena.scaled(jobs, QUICK_JOBS), plain=kind == "plain"
        )
        for kind in ("plain", "async")
        for system, jobs in reversed(DEFAULTS_JOBS.items())
    }
    for system in (AWA, AWA_CANONICAL, *node_systems(), PGQUEUER, AWA_PG):
        count = arena.scaled(FEWER_JOBS.get(system, JOBS), QUICK_JOBS)
        steps[system.name] = partial(fill_and_drain, arena, system, count)
    seen = in_turns(arena.rounds, steps)

    def compared(own: str, other: str, field: str = "drained", unit: str = "jobs/s") -> Figure:
        values, references = ([getattr(one, field) for one in seen[name]] for name in (own, other))
        return Figure.of(values, unit, references)

    canonical = AWA_CANONICAL.name
    figures = {
        "drain-pgqueuer": compared("awa", "PgQueuer"),
        "drain-awa-pg": compared("awa", "awa-pg"),
        "drain-defaults": Figure.of([r.drained for r in seen["awa"]], "jobs/s", seen["awa async"]),
        "drain-memory": Figure.of([one.peak_mb for one in seen["awa"]], "MB"),
        "drain-cpu": compared("awa", "PgQueuer", "cpu_us", "µs/job"),
        "defaults-async": Figure.of(seen["awa async"], "jobs/s", seen["PgQueuer async"]),
        "defaults-plain": Figure.of(seen["awa plain"], "jobs/s", seen["PgQueuer plain"]),
        "defaults-threads": Figure.of(seen["awa plain"], "jobs/s", seen["awa async"]),
        "canonical-drain": compared(canonical, "PgQueuer"),
        "canonical-lanes": compared(canonical, "awa"),
        "bulk-pgqueuer": compared("awa", "PgQueuer", "enqueued"),
        "canonical-bulk": compared(canonical, "PgQueuer", "enqueued"),
    }
    if GRAPHILE.name in seen:
        figures["drain-graphile"] = compared("awa", GRAPHILE.name)
    return figures
