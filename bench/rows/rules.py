"""Rules: how soon a hold takes effect, what rules cost, and whether a limit protects others."""

import logging
import time
from contextlib import ExitStack
from functools import partial
from typing import Any

import awa
from bench.figures import in_turns, median, percentile, rate
from bench.lines import Figure, Line, at_least, at_most
from bench.peers import AWA, BenchError, System, run, running
from bench.rows.engine import enqueue
from bench.rows.steps import WARM_UP_JOBS, fill
from bench.statements import statement
from bench.testbed import Testbed

RULES = System("awa", "awa_rules_runner")
QUEUE = "bench"
FLOODER = "customer:flood"
WORKERS = 4
HOLDS = 5
OTHERS_RATE = 50
FLOOD_RATE = 2_000
"""Ten times what the worker can run."""
SWEEP_MAX_S = 120
UNMATCHED: tuple[dict[str, Any], ...] = (
    *({"kind": f"other_{number}"} for number in range(4)),
    *({"tag": f"customer:{number}"} for number in range(4)),
    {"kind_prefix": "report_"},
    {"kind": "other", "args_contains": {"customer": 7}},
)

LINES = (
    Line(
        "rules-late",
        "rules",
        "matching jobs that start after a hold has returned, four busy workers",
        (at_most(0, "jobs"),),
    ),
    Line(
        "rules-flat",
        "rules",
        "time until the hold returns with 1 million waiting jobs",
        (at_most(1.5, of="10,000"),),
    ),
    Line(
        "rules-drain",
        "rules",
        "drain with ten rules on the queue that match nothing",
        (at_least(0.7, of="no rules"),),
    ),
    Line(
        "rules-flood",
        "rules",
        "pickup latency of others while a tenant floods under a limit, 99th percentile",
        (at_most(2, of="no flood"),),
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Measure a hold under load, a drain with rules, and a flood under a limit."""
    logging.getLogger("awa").setLevel(logging.ERROR)  # rules that match nothing get remarks
    few_ms, few_late = _hold(testbed, testbed.scaled(10_000, 2_000))
    many_ms, many_late = _hold(testbed, testbed.scaled(1_000_000, 4_000))
    drains = in_turns(
        testbed.rounds,
        {"with": partial(_drain, testbed, UNMATCHED), "without": partial(_drain, testbed, ())},
    )
    floods = [_flood(testbed) for _ in range(testbed.rounds)]
    calm, flooded, arrivals = (median(column) for column in zip(*floods, strict=True))
    return {
        "rules-late": Figure(few_late + many_late, "jobs", note=f"in {2 * HOLDS} holds"),
        "rules-flat": Figure(many_ms, "ms", few_ms),
        "rules-drain": Figure(median(drains["with"]), "jobs/s", median(drains["without"])),
        "rules-flood": Figure(flooded, "ms", calm, f"{arrivals:,.0f} jobs/s arrived"),
    }


def _hold(testbed: Testbed, jobs: int) -> tuple[float, int]:
    """Hold the kind that four busy workers run, several times. Returns the median duration of the
    call in ms, and the number of jobs that started between its return and the end of the rule.
    """
    spans: list[tuple[float, float, float]] = []
    with testbed.fresh(AWA) as url, ExitStack() as stack:
        with testbed.connect(url) as connection:
            enqueue(connection, QUEUE, jobs)
            connection.execute(statement("analyze").encode())
        testbed.settle()
        workers = [stack.enter_context(running(RULES, "work", url)) for _ in range(WORKERS)]
        for worker in workers:
            worker.event("ready")
        client = stack.enter_context(awa.Client(url))
        client.list_rules()  # connect
        for _ in range(testbed.scaled(HOLDS, 1)):
            time.sleep(1)
            began = time.monotonic()
            rule = client.create_rule("hold", {}, {"kind": "noop"})
            returned = time.monotonic()
            time.sleep(1)
            spans.append((began, returned, time.monotonic()))
            client.end_rule(rule["id"])
        starts = [at for worker in workers for at in worker.finish()["starts_s"]]
    if not all(any(began - 1 < at < began for at in starts) for began, _, _ in spans):
        raise BenchError("the workers weren't busy before each hold")
    took_ms = median([(returned - began) * 1000 for began, returned, _ in spans])
    late = sum(returned < at < ended for at in starts for _, returned, ended in spans)
    testbed.log(f"{jobs:,} jobs held in {took_ms:.0f} ms, {late} started afterwards")
    return took_ms, late


def _drain(testbed: Testbed, filters: tuple[dict[str, Any], ...]) -> float:
    jobs = testbed.scaled(100_000, 2_000)
    with testbed.fresh(AWA) as url:
        fill(url, AWA, jobs)
        with awa.Client(url) as client:
            for wanted in filters:
                client.create_rule("hold", {}, {"queue": QUEUE} | wanted)
        drained = rate(jobs, run(AWA, "drain", url, count=jobs)["seconds"])
    testbed.log(f"{len(filters)} rules: {drained:,.0f} drained a second")
    return drained


def _flood(testbed: Testbed) -> tuple[float, float, float]:
    """Return the others' p99 pickup time without and with the flood, and the flood's rate."""
    count = testbed.scaled(750, 10) + WARM_UP_JOBS
    produce = partial(run, AWA, "produce", count=count, rate=OTHERS_RATE)
    with (
        testbed.fresh(AWA) as url,
        running(RULES, "work", url) as worker,
        awa.Client(url) as client,
    ):
        worker.event("ready")
        produce(url)
        with running(RULES, "flood", url, rate=FLOOD_RATE) as flooder:
            time.sleep(testbed.scaled(5, 1))
            rule = client.create_rule("limit", {"max_running": 2}, {"tag": FLOODER})
            deadline = time.monotonic() + SWEEP_MAX_S
            while client.get_rule(rule["id"])["swept_at"] is None:
                if time.monotonic() > deadline:
                    raise BenchError(f"the sweep hasn't caught up after {SWEEP_MAX_S} s")
                time.sleep(0.2)
            produce(url)
            time.sleep(1)
            arrivals = flooder.finish()["rate"]
        waits = worker.finish()["latencies_ms"]
    if len(waits) != 2 * count:
        raise BenchError(f"only {len(waits)} of the others' {2 * count} jobs have started")
    calm, flooded = waits[WARM_UP_JOBS:count], waits[count + WARM_UP_JOBS :]
    testbed.log(f"median pickup {median(calm):.1f} ms, in the flood {median(flooded):.1f} ms")
    return percentile(calm, 0.99), percentile(flooded, 0.99), arrivals
