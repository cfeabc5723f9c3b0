"""Single enqueues of a function task with the default settings, as in the README."""

from functools import partial

from bench.arena import Arena
from bench.figures import in_turns
from bench.peers import AWA, PGQUEUER, System, run
from bench.rows.steps import fill, reported
from bench.wanted import Figure

CONCURRENCY = 20
DRIVERS = {"singles": None, "psycopg": "psycopg", "asyncpg": "asyncpg"}


def measure(arena: Arena) -> dict[str, Figure]:
    """Insert single jobs through the client's pool, and through connections of each driver."""
    own = {key: partial(_singles, arena, AWA, driver) for key, driver in DRIVERS.items()}
    seen = in_turns(arena.rounds, own | {"peer": partial(_singles, arena, PGQUEUER, None)})
    return {f"defaults-{key}": Figure.of(seen[key], "jobs/s", seen["peer"]) for key in DRIVERS}


def _singles(arena: Arena, system: System, driver: str | None) -> float:
    count = arena.scaled(10_000, 200)
    with arena.fresh(system) as url:
        fill(url, system, 1)  # the first job of a queue creates a lane
        done = run(
            system, "singles_defaults", url, count=count, concurrency=CONCURRENCY, driver=driver
        )
    return reported(arena, f"{system.name}, single inserts, {driver or 'default'}", count, done)
