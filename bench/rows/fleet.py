"""The CPU time per job of one process, with a plain client and with fleets of three sizes."""

from contextlib import ExitStack
from functools import partial

from bench.arena import Arena
from bench.figures import in_turns, median
from bench.peers import AWA, run
from bench.rows.steps import fill
from bench.wanted import Figure

SIZES = (1, 2, 4)


def measure(arena: Arena) -> dict[str, Figure]:
    """Compare each fleet with a plain client.

    Each database gets the same number of jobs, because starting a worker has a cost per database.
    """
    drains = {str(size): partial(_drain_cpu_us, arena, size) for size in (0, *SIZES)}
    drain = {size: median(runs) for size, runs in in_turns(arena.rounds, drains).items()}
    figures = {f"fleet-{size}": Figure(drain[str(size)], "µs/job", drain["0"]) for size in SIZES}
    return figures | {"fleet-insert": _insert_cpu(arena)}


def _drain_cpu_us(arena: Arena, size: int) -> float:
    """Return the CPU time of worker and server per job. Size 0 is a plain client."""
    jobs = arena.scaled(100_000, 500) * (size or 1)
    with ExitStack() as stack:
        urls = [stack.enter_context(arena.fresh(AWA, f"member_{n}")) for n in range(size or 1)]
        for url in urls:
            fill(url, AWA, jobs // len(urls))
        before_s = max(map(arena.server_cpu_s, urls))
        worker_s: float = run(AWA, "drain", urls[0], count=jobs, fleet=urls[:size])["cpu_seconds"]
        return (worker_s + max(map(arena.server_cpu_s, urls)) - before_s) / jobs * 1e6


def _insert_cpu(arena: Arena) -> Figure:
    """Return the producer's CPU time per single insert, which has a key in a fleet."""
    with arena.fresh(AWA) as url:
        seen = run(AWA, "alternate", url, count=arena.scaled(5_000, 100), fleet=[url])
    return Figure(seen["fleet"] * 1e6, "µs/job", seen["plain"] * 1e6)
