"""Function tasks with the default settings, as in the README. PgQueuer has its defaults too."""

from functools import partial

from bench.arena import Arena
from bench.figures import in_turns, median, rate
from bench.peers import AWA, PGQUEUER, System, run
from bench.rows.steps import BATCHES, REAL_BATCHES, fill, real_payloads
from bench.wanted import Figure

CONCURRENCY = 20
DRIVERS = ("psycopg", "asyncpg")
# Enough for a few seconds each. Otherwise the start of the worker dominates.
SMALL_JOBS = {"awa": 100_000, "PgQueuer": 10_000}
REAL_JOBS = {"awa": 255 * 80, "PgQueuer": 255 * 20}


def measure(arena: Arena) -> dict[str, Figure]:
    """Drain with async and with plain functions, and insert single jobs."""
    steps = {
        "async": partial(_drain, plain=False, real=False),
        "plain": partial(_drain, plain=True, real=False),
        "async-real": partial(_drain, plain=False, real=True),
        "plain-real": partial(_drain, plain=True, real=True),
        "singles": _singles,
    }
    seen = in_turns(
        arena.rounds,
        {
            f"{system.name} {name}": partial(step, arena, system)
            for name, step in steps.items()
            for system in (AWA, PGQUEUER)
        }
        | {driver: partial(_singles, arena, AWA, driver) for driver in DRIVERS},
    )
    rates = {name: median(runs) for name, runs in seen.items()}
    pairs = {name: (f"awa {name}", f"PgQueuer {name}") for name in steps}
    pairs |= {driver: (driver, "PgQueuer singles") for driver in DRIVERS}
    pairs["threads"] = "awa plain", "awa async"
    return {
        f"defaults-{name}": Figure(rates[own], "jobs/s", rates[other])
        for name, (own, other) in pairs.items()
    }


def _drain(arena: Arena, system: System, *, plain: bool, real: bool) -> float:
    count = arena.scaled((REAL_JOBS if real else SMALL_JOBS)[system.name], 255)
    batch = (REAL_BATCHES if real else BATCHES)[system.name]
    payloads = real_payloads() if real else None
    with arena.fresh(system) as url:
        run(system, "enqueue_calls", url, count=count, batch=batch, payloads=payloads)
        done = run(system, "drain_defaults", url, count=count, plain=plain)
    what = f"{'plain' if plain else 'async'}, {'real' if real else 'small'}"
    return _reported(arena, f"{system.name}, {what}", count, done)


def _singles(arena: Arena, system: System, driver: str | None = None) -> float:
    count = arena.scaled(10_000, 200)
    with arena.fresh(system) as url:
        fill(url, system, 1)  # the first job of a queue creates a lane
        done = run(
            system, "singles_defaults", url, count=count, concurrency=CONCURRENCY, driver=driver
        )
    return _reported(arena, f"{system.name}, single inserts, {driver or 'default'}", count, done)


def _reported(arena: Arena, what: str, count: int, done: dict[str, float]) -> float:
    per_s, cpu_us = rate(count, done["seconds"]), done["cpu_seconds"] / count * 1e6
    arena.say(f"{what}: {per_s:,.0f} a second, {cpu_us:.1f} µs of the program's CPU a job")
    return per_s
