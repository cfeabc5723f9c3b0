"""The canonical storage compared with a queue of the same design: one table, row locks, updates."""

from functools import partial

from bench.arena import Arena
from bench.figures import in_turns, median
from bench.peers import AWA_CANONICAL, PROCRASTINATE
from bench.rows.steps import fill_and_drain
from bench.wanted import Figure

# Procrastinate completes a few hundred jobs per second, so it gets fewer jobs.
SLOW_SHARE = 10


def measure(arena: Arena) -> dict[str, Figure]:
    """Enqueue and drain jobs without work."""
    count = arena.scaled(100_000, 2_000)
    counts = {AWA_CANONICAL: count, PROCRASTINATE: count // SLOW_SHARE}
    seen = in_turns(
        arena.rounds,
        {s.name: partial(fill_and_drain, arena, s, jobs) for s, jobs in counts.items()},
    )
    drained = {name: median([run.drained for run in runs]) for name, runs in seen.items()}
    enqueued = {name: median([run.enqueued for run in runs]) for name, runs in seen.items()}
    ours = AWA_CANONICAL.name
    return {
        f"canonical-{what}-procrastinate": Figure(rates[ours], "jobs/s", rates[PROCRASTINATE.name])
        for what, rates in (("drain", drained), ("bulk", enqueued))
    }
