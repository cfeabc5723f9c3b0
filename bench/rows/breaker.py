"""A circuit breaker while a service is down, and while it only limits its rate."""

import json
import logging
import time
from typing import Any

import awa
from bench.lines import Figure, Line, at_least, at_most
from bench.peers import AWA, BenchError, running
from bench.rows.fair import QUEUE, TENANTS_RUNNER
from bench.testbed import Testbed

RATE = 50
SLOTS = 50
HEALTHY_S = 5
FLOWING_WAIT_S = 1.0
"""Jobs flow again when a new one starts this soon, and all earlier ones have run."""
RECOVERY_MAX_S = 90
QUOTA = 10
"""Calls that the service accepts in a second."""
SLOW_INTERVAL_S = 10
SLOW_ATTEMPTS = 5

LINES = (
    Line("breaker-failed", "breaker", "a service is down for 5 min: failed jobs", (at_most(0),)),
    Line("breaker-calls", "breaker", "calls meanwhile", (at_most(0.05, of="no breaker"),)),
    Line("breaker-flowing", "breaker", "flowing again after"),
    Line(
        "breaker-quota",
        "breaker-quota",
        "a service with a quota, under a default breaker",
        (at_least(0.9, of="the quota"),),
    ),
    Line(
        "breaker-slow",
        "breaker-slow",
        "an outage at one job in 10 s, with five attempts: failed jobs",
        (at_most(0),),
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Stage the same outage in two databases at once, of which one has a breaker."""
    logging.getLogger("awa").setLevel(logging.ERROR)
    down_s, after_s = testbed.scaled(300, 12), testbed.scaled(RECOVERY_MAX_S + 5, 15)
    with (
        testbed.fresh(AWA) as url,
        testbed.fresh(AWA, "bench_unprotected") as other_url,
        running(TENANTS_RUNNER, "work", url, concurrency=SLOTS) as worker,
        running(TENANTS_RUNNER, "work", other_url, concurrency=SLOTS) as other_worker,
        awa.Client(url) as client,
    ):
        worker.event("ready")
        other_worker.event("ready")
        client.create_rule("breaker", {}, {"queue": QUEUE})
        up_s = time.monotonic() + HEALTHY_S + down_s
        request = {"rate": RATE, "target": json.dumps({"down": [up_s - down_s, up_s]})}
        jobs = (HEALTHY_S + down_s + after_s) * RATE
        with (
            running(TENANTS_RUNNER, "produce", url, count=jobs, **request) as producer,
            running(TENANTS_RUNNER, "produce", other_url, count=jobs, **request),
        ):
            producer.result()
        time.sleep(FLOWING_WAIT_S)
        seen, unprotected = worker.finish(), other_worker.finish()
        failed, other_failed = (testbed.value(one, "count_failed") for one in (url, other_url))
    if len(seen["runs"]) + failed < jobs:
        raise BenchError(f"only {len(seen['runs'])} of {jobs} jobs have run after {after_s} s")
    last_late_s = max(began for _, began, _, sent in seen["runs"] if began - sent > FLOWING_WAIT_S)
    return {
        "breaker-failed": Figure(failed, "jobs", note=f"{other_failed:,} without a breaker"),
        "breaker-calls": Figure(seen["failures"], "calls", unprotected["failures"]),
        "breaker-flowing": Figure(last_late_s - up_s, "s", note="until the backlog is gone"),
    }


def measure_breaker_quota(testbed: Testbed) -> dict[str, Figure]:
    """Measure the rate of a backlog whose service answers most calls with RetryAfter."""
    logging.getLogger("awa").setLevel(logging.ERROR)
    seconds = testbed.scaled(40, 4)
    args = {"tenant": 0, "seconds": 0, "quota": QUOTA}
    with testbed.fresh(AWA) as url, awa.Client(url) as client:
        client.create_rule("breaker", {}, {"queue": QUEUE})
        jobs = [args] * (QUOTA * (seconds + 5))
        client.insert_many(jobs, kind="sleep", queue=QUEUE, max_attempts=1_000)
        with running(TENANTS_RUNNER, "work", url, concurrency=SLOTS) as worker:
            worker.event("ready")
            from_s = int(time.monotonic()) + 1
            time.sleep(seconds + 1)
            runs = worker.finish()["runs"]
    completed = sum(from_s <= began_s < from_s + seconds for _, began_s, _, _ in runs)
    return {"breaker-quota": Figure(completed / seconds, "jobs/s", QUOTA)}


def measure_breaker_slow(testbed: Testbed) -> dict[str, Figure]:
    """Stage an outage after a busy time, in two databases of which one has a breaker."""
    logging.getLogger("awa").setLevel(logging.ERROR)
    down_s = testbed.scaled(120, SLOW_INTERVAL_S)
    options: dict[str, Any] = {"kind": "sleep", "queue": QUEUE, "max_attempts": SLOW_ATTEMPTS}
    with (
        testbed.fresh(AWA) as url,
        testbed.fresh(AWA, "bench_unprotected") as other_url,
        running(TENANTS_RUNNER, "work", url, concurrency=SLOTS) as worker,
        running(TENANTS_RUNNER, "work", other_url, concurrency=SLOTS) as other_worker,
        awa.Client(url) as client,
        awa.Client(other_url) as other_client,
    ):
        worker.event("ready")
        other_worker.event("ready")
        client.create_rule("breaker", {}, {"queue": QUEUE})
        from_s = time.monotonic() + HEALTHY_S
        args = {"tenant": 0, "seconds": 0, "down": [from_s, from_s + down_s]}
        batches = [100] + [1] * (down_s // SLOW_INTERVAL_S)
        for jobs in batches:
            client.insert_many([args] * jobs, **options)
            other_client.insert_many([args] * jobs, **options)
            time.sleep(SLOW_INTERVAL_S)
        time.sleep(testbed.scaled(30, 10))
        completed = len(worker.finish()["runs"])
        other_worker.finish()
        failed, other_failed = (testbed.value(one, "count_failed") for one in (url, other_url))
    if completed + failed < sum(batches):
        raise BenchError(f"only {completed} of {sum(batches)} jobs have run after the outage")
    return {"breaker-slow": Figure(failed, "jobs", note=f"{other_failed} without a breaker")}
