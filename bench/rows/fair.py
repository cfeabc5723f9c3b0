"""Fairness: how long other tenants wait in floods, how floods share a queue, and what it costs."""

import logging
import time
from collections import Counter
from functools import partial
from typing import Any

import awa
from bench.figures import in_turns, median, percentile, rate
from bench.lines import Figure, Line, at_least, at_most
from bench.peers import AWA, BenchError, System, run, running
from bench.statements import statement
from bench.testbed import Testbed

TENANTS_RUNNER = System("awa", "awa_tenants_runner")
QUEUE = "bench"
FAIR = ("fair", {"per": "tag:tenant"}, {"queue": QUEUE})
BREAKER: tuple[str, dict[str, Any], dict[str, Any]] = ("breaker", {}, {"queue": QUEUE})
TENANTS = 10_000
SLOTS = 20
JOB_S = 0.05
OTHERS_RATE = 100
FLOOD_RATE = 400
"""Jobs of a flood for each second until the next. The others leave slots for 300 a second."""
REACTION_S = 5
SWEEP_MAX_S = 300

_MORE_WAIT = "the others' wait, p99, more than without a flood"
_TWO_JOBS = (at_most(2 * JOB_S * 1000, "ms"),)
LINES = (
    Line("fair-wait", "fair", f"10,000 tenants, a flood every 20 s: {_MORE_WAIT}", _TWO_JOBS),
    Line(
        "fair-backlog", "fair-backlog", f"the same behind a million jobs: {_MORE_WAIT}", _TWO_JOBS
    ),
    Line("fair-lone", "fair-lone", "a lone tenant, jobs of 10 ms", (at_least(0.9, of="no rule"),)),
    Line("fair-least", "fair-shares", "three floods: the smallest share", (at_least(25, "%"),)),
    Line("fair-most", "fair-shares", "three floods: the largest share", (at_most(50, "%"),)),
    Line(
        "watched-drain",
        "fair-drain",
        "drain with a closed breaker and a fair rule",
        (at_least(0.8, of="no rule"),),
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Measure the wait of the other tenants while a different one floods every 20 seconds."""
    return {"fair-wait": _extra_wait(testbed, floods=testbed.scaled(3, 1), backlog=0)}


def measure_fair_backlog(testbed: Testbed) -> dict[str, Figure]:
    """Measure the same behind the backlog of one tenant."""
    backlog = testbed.scaled(1_000_000, 20_000)
    return {"fair-backlog": _extra_wait(testbed, floods=testbed.scaled(2, 1), backlog=backlog)}


def measure_fair_lone(testbed: Testbed) -> dict[str, Figure]:
    """Measure the rate of a lone tenant with and without the rule."""

    def jobs_a_second(rules: list[Any]) -> float:
        runs, seconds = _saturated(testbed, rules, {1: 0.01}, testbed.scaled(5, 2))
        return len(runs) / seconds

    seen = in_turns(
        testbed.rounds,
        {"with": partial(jobs_a_second, [FAIR]), "without": partial(jobs_a_second, [])},
    )
    return {"fair-lone": Figure(median(seen["with"]), "jobs/s", median(seen["without"]))}


def measure_fair_shares(testbed: Testbed) -> dict[str, Figure]:
    """Measure the running time of three flooding tenants, of which one has long jobs."""
    durations = {1: 10 * JOB_S, 2: JOB_S, 3: JOB_S}
    runs, _ = _saturated(testbed, [FAIR], durations, testbed.scaled(10, 3))
    used_s = Counter[int]()
    for tenant, began_s, ended_s, _ in runs:
        used_s[tenant] += ended_s - began_s
    shares = [100 * used_s[tenant] / used_s.total() for tenant in durations]
    note = f"the tenant with the long jobs has {shares[0]:.0f} %"
    return {
        "fair-least": Figure(min(shares), "%", note=note),
        "fair-most": Figure(max(shares), "%"),
    }


def measure_fair_drain(testbed: Testbed) -> dict[str, Figure]:
    """Drain the jobs of many tenants with and without rules that have nothing to do."""
    jobs = testbed.scaled(200_000, 2_000)

    def drain(rules: list[Any]) -> float:
        with testbed.fresh(AWA) as url:
            _enqueue(testbed, url, jobs, tenants=TENANTS, kind="noop")
            _create(url, rules)
            return rate(jobs, run(AWA, "drain", url, count=jobs)["seconds"])

    seen = in_turns(
        testbed.rounds, {"with": partial(drain, [FAIR, BREAKER]), "without": partial(drain, [])}
    )
    return {"watched-drain": Figure(median(seen["with"]), "jobs/s", median(seen["without"]))}


def _extra_wait(testbed: Testbed, *, floods: int, backlog: int) -> Figure:
    """Return by how much floods lengthen the others' p99 wait, from five seconds after each start."""
    period_s, calm_s = testbed.scaled(20, 7), testbed.scaled(8, 2)
    produce = partial(running, TENANTS_RUNNER, "produce", rate=OTHERS_RATE, target="{}")
    starts_s, note = [], ""
    with (
        testbed.fresh(AWA) as url,
        running(TENANTS_RUNNER, "work", url, concurrency=SLOTS) as worker,
    ):
        worker.event("ready")
        with produce(url, count=calm_s * OTHERS_RATE) as producer:
            producer.result()
        calm_until_s = time.monotonic()
        _enqueue(testbed, url, backlog, first=TENANTS)
        (rule,) = _create(url, [FAIR])
        if backlog:
            note = f"the sweep took {_sweep_s(url, rule):.0f} s; "
        with produce(url, count=floods * period_s * OTHERS_RATE) as producer:
            producer.event("ready")
            for tenant in range(TENANTS + 1, TENANTS + 1 + floods):
                starts_s.append(time.monotonic())
                _enqueue(testbed, url, period_s * FLOOD_RATE, first=tenant)
                time.sleep(max(0.0, starts_s[-1] + period_s - time.monotonic()))
            producer.result()
        time.sleep(1)
        waits = [(sent, began - sent) for _, began, _, sent in worker.finish()["runs"] if sent]
    if len(waits) < (expected := (calm_s + floods * period_s) * OTHERS_RATE):
        raise BenchError(f"only {len(waits)} of the others' {expected} jobs have run")
    calm = [wait for sent, wait in waits if sent < calm_until_s][OTHERS_RATE:]
    flooded = [w for sent, w in waits if any(REACTION_S <= sent - s < period_s for s in starts_s)]
    calm_ms, flooded_ms = (1000 * percentile(one, 0.99) for one in (calm, flooded))
    note += f"{flooded_ms:.0f} ms in floods, {calm_ms:.0f} ms without; jobs of 50 ms"
    return Figure(flooded_ms - calm_ms, "ms", note=note)


def _sweep_s(url: str, rule: Any) -> float:
    began_s = time.monotonic()
    with awa.Client(url) as client:
        while client.get_rule(rule)["swept_at"] is None:
            if time.monotonic() > began_s + SWEEP_MAX_S:
                raise BenchError(f"the sweep isn't done after {SWEEP_MAX_S} s")
            time.sleep(2)
    return time.monotonic() - began_s


def _saturated(
    testbed: Testbed, rules: list[Any], durations: dict[int, float], seconds: int
) -> tuple[list[Any], float]:
    """Return the jobs that start in a period in which each tenant has a backlog, and its length."""
    with testbed.fresh(AWA) as url:
        for tenant, job_s in durations.items():
            jobs = round((REACTION_S + seconds + 2) * SLOTS / job_s)
            _enqueue(testbed, url, jobs, first=tenant, seconds=job_s)
        _create(url, rules)
        with running(TENANTS_RUNNER, "work", url, concurrency=SLOTS) as worker:
            worker.event("ready")
            from_s = time.monotonic() + REACTION_S
            time.sleep(REACTION_S + seconds + max(durations.values()))
            runs = worker.finish()["runs"]
    return [one for one in runs if from_s <= one[1] < from_s + seconds], seconds


def _enqueue(testbed: Testbed, url: str, jobs: int, **details: Any) -> None:
    params = {"queue": QUEUE, "kind": "sleep", "tenants": 1, "first": 0, "seconds": JOB_S}
    with testbed.connect(url) as connection:
        connection.execute(statement("enqueue_tenants").encode(), params | details | {"jobs": jobs})


def _create(url: str, rules: list[Any]) -> list[Any]:
    logging.getLogger("awa").setLevel(logging.ERROR)  # about the missing leader
    with awa.Client(url) as client:
        return [client.create_rule(*rule)["id"] for rule in rules]
