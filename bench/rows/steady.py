"""Ordinary traffic: jobs arrive one by one, and several workers wait for them.

30 jobs a second arrive at random moments, and each one waits for 100 ms on average. Every system has
its default settings. The CPU time is that of the whole server, so it includes Awa's maintenance.

One case gives each of Awa's four workers a single slot. The traffic keeps three of the four slots
busy, so its pickup latency includes the wait for a free slot.
"""

import time
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from bench.arena import Arena
from bench.figures import in_turns, median, percentile
from bench.peers import (
    AWA,
    PGQUEUER,
    PROCRASTINATE,
    STEADY_RUNNER,
    BenchError,
    System,
    run,
    running,
)
from bench.rows import history
from bench.rows.engine import claim, complete, enqueue, register
from bench.statements import statement
from bench.wanted import Figure, Limit, Line, at_most

RATE = 30
WARM_UP_S, MEASURED_S = 8, 20
FLOOR = System("bare table", STEADY_RUNNER)
PEERS = {"Procrastinate": PROCRASTINATE, "PgQueuer": PGQUEUER}
# For each number of workers, the most CPU time as a multiple of Procrastinate's.
BUDGETS = {1: 0.9, 4: 0.75, 16: 0.5}
SLOTS = 10
DATABASE = "bench"
RING_SLOT_JOBS, RING_CLAIM_JOBS = 5_000, 20
FIELDS = {
    "cpu": "CPU time of the server per job",
    "p50": "median pickup latency",
    "p99": "99th percentile of the pickup latency",
}


class Case(NamedTuple):
    """One measurement."""

    system: System
    workers: int
    has_full_ring: bool = False
    slots: int = SLOTS
    has_history: bool = False
    variant: str = "simple"

    def __str__(self) -> str:
        ring = ", full ring" if self.has_full_ring else ""
        slots = " with one slot each" if self.slots == 1 else ""
        day = ", a day of history" if self.has_history else ""
        jobs = f", {self.variant} jobs" if self.variant != "simple" else ""
        return f"{self.workers} worker{'s' if self.workers > 1 else ''}{slots}{ring}{day}{jobs}"


Comparisons = dict[Line, tuple[str, Case, Case]]
FULL_RING, ONE_SLOT = Case(AWA, 4, has_full_ring=True), Case(AWA, 4, slots=1)


def _comparisons() -> Comparisons:
    """Return for each line its field, Awa's case and the other one."""
    comparisons = {}
    for field, what in FIELDS.items():
        for own in (*(Case(AWA, workers) for workers in BUDGETS), FULL_RING):
            for name, system in (PEERS | ({FLOOR.name: FLOOR} if own.workers == 1 else {})).items():
                key = f"steady-{field}-{'ring' if own.has_full_ring else own.workers}-{name}"
                line = Line(
                    key.lower().replace(" ", "-"),
                    "steady",
                    f"{what}, {own}",
                    _limits(field, own.workers, name),
                    name,
                    repeats_reference=own.has_full_ring,
                )
                comparisons[line] = field, own, Case(system, own.workers)
    for field, what in (FIELDS | {"claims": "claims per job"}).items():
        line = Line(
            f"steady-{field}-one-slot",
            "steady",
            f"{what}, {ONE_SLOT}",
            of="ten slots each",
            repeats_reference=field in FIELDS,
        )
        comparisons[line] = field, ONE_SLOT, Case(AWA, ONE_SLOT.workers)
    return comparisons


def _limits(field: str, workers: int, peer: str) -> tuple[Limit, ...]:
    if (field, peer) == ("cpu", "Procrastinate"):
        return (at_most(BUDGETS[workers], of=peer),)
    return (at_most(1, of=peer),) if (field, workers, peer) == ("p50", 1, "PgQueuer") else ()


LINES = tuple(_comparisons())


def measure(arena: Arena) -> dict[str, Figure]:
    """Compare Awa with the other queues and with a bare table."""
    return compare(arena, _comparisons())


def compare(arena: Arena, comparisons: Comparisons) -> dict[str, Figure]:
    """Measure the cases of these lines in turns, each case once in a round."""
    with arena.connect("postgres") as admin:
        admin.execute(statement("create_pg_stat_statements").encode())
    cases = dict.fromkeys(case for _, *pair in comparisons.values() for case in pair)
    ordered = sorted(cases, key=lambda case: case.workers)
    turns = {repr(case): partial(whole_traffic, arena, case) for case in ordered}
    seen = in_turns(arena.rounds, turns)
    figures = {}
    for line, (field, *pair) in comparisons.items():
        own, other = ([one[field] for one in seen[repr(case)]] for case in pair)
        if all(own):
            figures[line.key] = Figure.of(own, "ms" if field in FIELDS else field, other)
        else:  # the other lines are still valid, and take long to repeat
            arena.say(f"{line.what}: left out, because a round has counted nothing")
    return figures


class LateJobs(BenchError):
    """Some jobs hadn't started a second after the last enqueue."""


def whole_traffic(arena: Arena, case: Case) -> dict[str, float]:
    """Measure another queue once more if a job was late, so that the other rounds aren't lost."""
    try:
        return traffic(arena, case)
    except LateJobs as error:
        if case.system is AWA:
            raise
        arena.say(f"{error}, so it is measured again")
        return traffic(arena, case)


def traffic(arena: Arena, case: Case) -> dict[str, float]:
    """Return the `FIELDS` of one case in milliseconds, and for Awa the claims per job.

    The claims include the warm-up, because counting them costs the server CPU time.
    """
    system = replace(case.system, runner=STEADY_RUNNER)
    name = system.name if system.played() is system else AWA.name
    count = arena.scaled(case.workers, min(case.workers, 4 if case.slots == 1 else 2))
    periods_s = arena.scaled(WARM_UP_S, 1), arena.scaled(MEASURED_S, 1)
    claims = partial(arena.value, "postgres", "claims", {"database": DATABASE})
    fill = history.DAYS[name] if case.has_history else None
    with arena.fresh(FLOOR, DATABASE, fill) as url, ExitStack() as stack:
        if case.has_history:
            arena.settle()
        else:  # an empty database
            run(system, "install", url, library=name)
        if case.has_full_ring:
            _fill_ring(arena, url)
        start = partial(running, system, url=url, library=name, variant=case.variant)
        workers = [stack.enter_context(start("attend", slots=case.slots)) for _ in range(count)]
        time.sleep(2 + count)
        for worker in workers:
            worker.event("ready")
        earlier_claims = claims()
        producer = stack.enter_context(start("produce", rate=RATE, periods_s=periods_s))
        warm_up = producer.event("sent")
        before_s = arena.present_server_cpu_s()
        sent = producer.event("sent")
        cpu_ms = (arena.present_server_cpu_s() - before_s) / sent["jobs"] * 1e3
        claims_a_job = (claims() - earlier_claims) / (warm_up["jobs"] + sent["jobs"])
        pickups = [pickup for worker in workers for pickup in worker.finish()["pickups"]]
    waits_ms = [(started - at) * 1e3 for at, started in pickups if at >= sent["began"]]
    if len(waits_ms) != sent["jobs"]:
        raise LateJobs(f"{system.name}, {case}: {len(waits_ms)} of {sent['jobs']} jobs have run")
    seen = {"cpu": cpu_ms, "p50": median(waits_ms), "p99": percentile(waits_ms, 0.99)}
    said = [f"{field} {ms:.2f} ms" for field, ms in seen.items()]
    if case.system is AWA:
        seen["claims"] = claims_a_job
        said.append(f"{claims_a_job:.2f} claims a job")
    arena.say(f"{system.name}, {case}: {', '.join(said)}")
    return seen


def _fill_ring(arena: Arena, url: str) -> None:
    """Leave completed jobs of the queue in every slot, as after a day."""
    with arena.connect(url) as session:
        session.execute("set synchronous_commit = off")
        runtime_id, has_free_slot = register(session), True
        while has_free_slot:
            enqueue(session, "bench", arena.scaled(RING_SLOT_JOBS, RING_CLAIM_JOBS))
            while claimed := claim(session, "bench", RING_CLAIM_JOBS, runtime_id)[0]:
                complete(session, claimed, runtime_id)
            has_free_slot = arena.value(url, "rotate")
        session.execute(statement("stop_runtime").encode(), {"id": runtime_id})
        session.execute("analyze")
