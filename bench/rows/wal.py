"""WAL bytes per job with small arguments, from a bulk enqueue to the completion."""

from functools import partial

from bench.arena import Arena
from bench.figures import in_turns, median
from bench.peers import AWA, AWA_PG, PGQUEUER, System, run
from bench.rows.steps import fill
from bench.wanted import Figure


def measure(arena: Arena) -> dict[str, Figure]:
    """Return the bytes per job for Awa and both other queues."""
    count = arena.scaled(50_000, 2_000)
    systems = (AWA, PGQUEUER, AWA_PG)
    seen = in_turns(arena.rounds, {s.name: partial(_bytes_a_job, arena, s, count) for s in systems})
    cost = {name: median(runs) for name, runs in seen.items()}
    note = f"awa-pg {cost['awa-pg']:,.0f}, PgQueuer {cost['PgQueuer']:,.0f}"
    return {"wal": Figure(cost["awa"], "bytes", cost["awa-pg"], note)}


def _bytes_a_job(arena: Arena, system: System, count: int) -> float:
    with arena.fresh(system) as url:
        before = arena.value(url, "wal_position")
        fill(url, system, count)
        run(system, "drain", url, count=count)
        return float(arena.value(url, "wal_position") - before) / count
