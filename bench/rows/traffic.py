"""Ordinary traffic: jobs arrive one by one, and several workers wait for them.

30 jobs a second arrive at random moments, and each one waits for 100 ms on average. Every system has
its default settings. The CPU time is that of the whole server, so it includes Awa's maintenance.

The row `traffic` has one worker, on an empty database and after a day of this traffic. `workers` has
four. `many-workers` has 16, and also four workers with a single slot each. The traffic keeps three of
those four slots busy, so the pickup latency includes the wait for a free slot.

`busy-traffic` has 300 jobs a second from three producers, and two workers with 50 slots each.
"""

import time
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from bench.figures import in_turns, median, percentile
from bench.lines import Figure, Limit, Line, at_most
from bench.peers import (
    AWA,
    PGQUEUER,
    PROCRASTINATE,
    TRAFFIC_RUNNER,
    BenchError,
    Running,
    System,
    run,
    running,
)
from bench.rows import history
from bench.statements import statement
from bench.testbed import Testbed, pgbouncer

RATE = 30
WARM_UP_S, MEASURED_S = 8, 20
BARE_TABLE = System("bare table", TRAFFIC_RUNNER)
PEERS = {"Procrastinate": PROCRASTINATE, "PgQueuer": PGQUEUER}
# For each number of workers, the most CPU time as a multiple of Procrastinate's.
BUDGETS = {1: 0.9, 16: 0.5}
# For a field and a number of workers, the longest pickup as a multiple of PgQueuer's.
PICKUP_BUDGETS = {("p50", 1): 1, ("p99", 4): 1, ("p50", 2): 1.2, ("p99", 2): 1.2}
SLOTS = 10
DATABASE = "bench"
FIELDS = {
    "cpu": "database CPU per job",
    "p50": "median pickup latency",
    "p99": "p99 pickup latency",
}


class Case(NamedTuple):
    """One measurement."""

    system: System
    workers: int
    slots: int = SLOTS
    has_history: bool = False
    variant: str = "simple"
    rate: int = RATE
    producers: int = 1
    is_pooled: bool = False

    def __str__(self) -> str:
        slots = " with one slot each" if self.slots == 1 else ""
        day = ", a day of history" if self.has_history else ""
        jobs = f", {self.variant} jobs" if self.variant != "simple" else ""
        rate = f", {self.rate} jobs a second" if self.rate != RATE else ""
        pooled = ", PgBouncer" if self.is_pooled else ""
        workers = f"{self.workers} worker{'s' if self.workers > 1 else ''}"
        return f"{workers}{slots}{day}{jobs}{rate}{pooled}"


# For each line: the field to compare, Awa's case, and the case that it is compared with.
Comparisons = dict[Line, tuple[str, Case, Case]]
EMPTY, AFTER_A_DAY = Case(AWA, 1), Case(AWA, 1, has_history=True)
ONE_SLOT = Case(AWA, 4, slots=1)


def _against_peers(row: str, case: Case, peers: dict[str, System]) -> Comparisons:
    """Compare each field of Awa's case with the same case of other systems."""
    comparisons = {}
    for field, what in FIELDS.items():
        for name, system in peers.items():
            key = f"traffic-{field}-{'day' if case.has_history else case.workers}-{name}"
            limits = _limits(field, case, name)
            line = Line(key.lower().replace(" ", "-"), row, f"{case}: {what}", limits, name)
            comparisons[line] = field, case, case._replace(system=system)
    return comparisons


def _limits(field: str, case: Case, peer: str) -> tuple[Limit, ...]:
    if case.has_history:
        return ()
    if (field, peer) == ("cpu", "Procrastinate"):
        return (at_most(BUDGETS[case.workers], of=peer),)
    if peer == "PgQueuer" and (budget := PICKUP_BUDGETS.get((field, case.workers))):
        return (at_most(budget, of=peer),)
    return ()


def _single_slots() -> Comparisons:
    comparisons = {}
    for field, what in (FIELDS | {"claims": "claims per job"}).items():
        key = f"traffic-{field}-one-slot"
        line = Line(key, "many-workers", f"{ONE_SLOT}: {what}", of="ten slots each")
        comparisons[line] = field, ONE_SLOT, Case(AWA, ONE_SLOT.workers)
    return comparisons


HISTORY_COST = Line(
    "traffic-cpu-day-empty",
    "traffic",
    f"{AFTER_A_DAY}: {FIELDS['cpu']}",
    (at_most(1.15, of="empty database"),),
    repeats_reference=True,
)
ONE_WORKER = {
    HISTORY_COST: ("cpu", AFTER_A_DAY, EMPTY),
    **_against_peers("traffic", AFTER_A_DAY, PEERS),
    **_against_peers("traffic", EMPTY, PEERS | {BARE_TABLE.name: BARE_TABLE}),
}
FOUR_WORKERS = _against_peers("workers", Case(AWA, 4), {PGQUEUER.name: PGQUEUER})
MANY_WORKERS = _against_peers("many-workers", Case(AWA, 16), PEERS) | _single_slots()
BUSY_TRAFFIC = _against_peers(
    "busy-traffic", Case(AWA, 2, slots=50, rate=300, producers=3), {PGQUEUER.name: PGQUEUER}
)
LINES = (*ONE_WORKER, *FOUR_WORKERS, *BUSY_TRAFFIC, *MANY_WORKERS)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Compare one worker with the other queues, with and without a day of history."""
    return compare(testbed, ONE_WORKER)


def measure_workers(testbed: Testbed) -> dict[str, Figure]:
    """Compare four workers with PgQueuer, the other queue with the lowest latency."""
    return compare(testbed, FOUR_WORKERS)


def measure_busy_traffic(testbed: Testbed) -> dict[str, Figure]:
    """Compare ten times the ordinary traffic with PgQueuer."""
    return compare(testbed, BUSY_TRAFFIC)


def measure_many_workers(testbed: Testbed) -> dict[str, Figure]:
    """Compare 16 workers with the other queues, and single slots with the default."""
    return compare(testbed, MANY_WORKERS)


def compare(testbed: Testbed, comparisons: Comparisons) -> dict[str, Figure]:
    """Measure the cases of these lines in turns, each case once in a round."""
    with testbed.connect("postgres") as admin:
        admin.execute(statement("create_pg_stat_statements").encode())
    cases = dict.fromkeys(case for _, *pair in comparisons.values() for case in pair)
    ordered = sorted(cases, key=lambda case: (case.workers, case.has_history))
    turns = {repr(case): partial(run_case_with_retry, testbed, case) for case in ordered}
    seen = in_turns(testbed.rounds, turns)
    figures = {}
    for line, (field, *pair) in comparisons.items():
        own, other = ([one[field] for one in seen[repr(case)]] for case in pair)
        if all(own):
            figures[line.key] = Figure.of(own, "ms" if field in FIELDS else field, other)
        else:  # the other lines are still valid, and take long to repeat
            testbed.log(f"{line.what}: left out, because a round has counted nothing")
    return figures


class LateJobs(BenchError):
    """Some jobs hadn't started a second after the last enqueue."""


def run_case_with_retry(testbed: Testbed, case: Case) -> dict[str, float]:
    """Measure another queue once more if a job was late, so that the other rounds aren't lost."""
    try:
        return run_case(testbed, case)
    except LateJobs as error:
        if case.system is AWA:
            raise
        testbed.log(f"{error}, so it is measured again")
        return run_case(testbed, case)


def run_case(testbed: Testbed, case: Case) -> dict[str, float]:
    """Return the `FIELDS` of one case in milliseconds, and for Awa the claims per job.

    The claims include the warm-up, because counting them costs the server CPU time.
    """
    system = replace(case.system, runner=TRAFFIC_RUNNER)
    name = system.name if system.or_stand_in() is system else AWA.name
    count = testbed.scaled(case.workers, min(case.workers, 4 if case.slots == 1 else 2))
    periods_s = testbed.scaled(WARM_UP_S, 1), testbed.scaled(MEASURED_S, 1)
    claims = partial(testbed.value, "postgres", "claims", {"database": DATABASE})
    fill = history.DAYS[name] if case.has_history else None
    with testbed.fresh(BARE_TABLE, DATABASE, fill) as url, ExitStack() as stack:
        if case.has_history:
            testbed.settle()
        else:  # an empty database
            run(system, "install", url, library=name)
        start = partial(running, system, url=url, library=name, variant=case.variant)
        if case.is_pooled:
            start = partial(start, url=stack.enter_context(pgbouncer(url)), listen_url=url)
        workers = [stack.enter_context(start("run_worker", slots=case.slots)) for _ in range(count)]
        time.sleep(2 + count)
        for worker in workers:
            worker.event("ready")
        earlier_claims = claims()
        produce = partial(start, "produce", rate=case.rate / case.producers, periods_s=periods_s)
        producers = [stack.enter_context(produce(seed=n + 1)) for n in range(case.producers)]
        warm_up = _sent_by(producers)
        before_s = testbed.current_server_cpu_s()
        sent = _sent_by(producers)
        cpu_ms = (testbed.current_server_cpu_s() - before_s) / sent["jobs"] * 1e3
        claims_per_job = (claims() - earlier_claims) / (warm_up["jobs"] + sent["jobs"])
        pickups = [pickup for worker in workers for pickup in worker.finish()["pickups"]]
    waits_ms = [(started - at) * 1e3 for at, started in pickups if at >= sent["began"]]
    if len(pickups) != warm_up["jobs"] + sent["jobs"]:
        raise LateJobs(f"{system.name}, {case}: {len(waits_ms)} of {sent['jobs']} jobs have run")
    seen = {"cpu": cpu_ms, "p50": median(waits_ms), "p99": percentile(waits_ms, 0.99)}
    output = [f"{field} {ms:.2f} ms" for field, ms in seen.items()]
    if case.system is AWA:
        seen["claims"] = claims_per_job
        output.append(f"{claims_per_job:.2f} claims a job")
    testbed.log(f"{system.name}, {case}: {', '.join(output)}")
    return seen


def _sent_by(producers: list[Running]) -> dict[str, float]:
    """Wait for the end of a period. Returns its number of `jobs`, and when it `began`."""
    periods = [producer.event("sent") for producer in producers]
    return {
        "jobs": sum(period["jobs"] for period in periods),
        "began": min(period["began"] for period in periods),
    }
