"""A limit with a cost: whether four workers stay within its quota, and how much of it they use."""

import random
import time
from bisect import bisect_left
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import accumulate

import awa
from bench.lines import Figure, Line, at_least, at_most
from bench.peers import AWA, BenchError, System, running
from bench.testbed import Testbed

RUNNER = System("awa", "awa_rules_runner")
QUEUE = "bench"
WORKERS = 4
QUOTA = 10_000
PERIOD_S = 2
PERIODS = 10
SMALL = (QUOTA // 10,)
MIXED = (QUOTA // 100, QUOTA // 10, QUOTA)
"""The largest costs. Each job draws one of them, and then its cost from 1 to that."""

LINES = (
    Line(
        "quota-peak",
        "quota",
        "share of the quota in the fullest period, four workers, jobs of up to the whole quota",
        (at_most(100, "%"),),
    ),
    Line(
        "quota-used",
        "quota",
        "share of the quota that a backlog uses, with jobs of up to a tenth of it",
        (at_least(85, "%"),),
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Work on a backlog of small jobs and on a mixed backlog, for ten periods each."""
    small = [_shares(testbed, SMALL, seed) for seed in range(testbed.rounds)]
    mixed = [_shares(testbed, MIXED, seed) for seed in range(testbed.rounds)]
    return {
        "quota-peak": Figure(max(peak for peak, _ in small + mixed), "%"),
        "quota-used": Figure.of([used for _, used in small], "%"),
    }


def _shares(testbed: Testbed, largest: Sequence[int], seed: int) -> tuple[float, float]:
    """Return the percentage of the quota in the fullest period, and on average."""
    periods = testbed.scaled(PERIODS, 2)
    chance = random.Random(seed)
    backlog = [{"tokens": chance.randint(1, chance.choice(largest))} for _ in range(100 * periods)]
    spec = {"rate_limit": QUOTA, "rate_period_seconds": PERIOD_S, "cost": "arg:tokens"}
    with testbed.fresh(AWA) as url, ExitStack() as stack:
        workers = [stack.enter_context(running(RUNNER, "spend", url)) for _ in range(WORKERS)]
        for worker in workers:
            worker.event("ready")
        with awa.Client(url) as client:
            client.create_rule("limit", spec, {"queue": QUEUE})
            client.insert_many(backlog, kind="embed", queue=QUEUE)
        time.sleep((periods + 2) * PERIOD_S)
        starts = sorted(start for worker in workers for start in worker.finish()["starts"])
    if not 0 < len(starts) < len(backlog):
        raise BenchError(f"{len(starts)} of {len(backlog)} jobs have started")
    times = [at for at, _ in starts]
    totals = [0, *accumulate(cost for _, cost in starts)]

    def spent(since: float, seconds: float) -> float:
        return float(
            totals[bisect_left(times, since + seconds)] - totals[bisect_left(times, since)]
        )

    peak = 100 * max(spent(at, PERIOD_S) for at in times) / QUOTA
    # The first period is left out, because it begins with the whole quota. The span ends with a
    # start, so that the result doesn't depend on where it cuts the last wave of starts.
    first = times[bisect_left(times, times[0] + PERIOD_S)]
    last = times[min(bisect_left(times, first + periods * PERIOD_S), len(times) - 1)]
    used = 100 * spent(first, last - first) / (QUOTA * (last - first) / PERIOD_S)
    testbed.log(f"{len(starts)} jobs of up to {max(largest):,}: {used:.1f} %, at most {peak:.1f} %")
    return peak, used
