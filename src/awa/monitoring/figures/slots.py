"""Count the slots that each queue can use, for scaling its workers.

A queue can use a slot for each running job, and for each job that could start now. The waiting jobs
are capped first by the limit rules that cover them, and then by the queue's own limit or pause.
"""

import math
from collections.abc import Mapping
from typing import Any, Final

from awa import queues
from awa.core.db.reading import Query, grouped
from awa.core.db.run import Row
from awa.core.engine.observing import statistics

COUNTED_MAX_JOBS: Final = 100_000
# Limit rules are evaluated for this many jobs of each lane, and the others count in proportion.
EXAMINED_MAX_JOBS: Final = 1_000


def queries() -> dict[str, Query[Any]]:
    """Return the queries for `usable`, which also needs the histograms of the queues as `waits`."""
    bound = {"max_rows": COUNTED_MAX_JOBS}
    return {
        "busy": Query("figures/busy_slots", bound, list),
        "limited": Query("figures/limited_jobs", bound | {"lane_rows": EXAMINED_MAX_JOBS}, list),
        "limits": Query("figures/queue_limits", {}, list),
    }


def usable(backlogs: Mapping[str, queues.Backlog], facts: Mapping[str, Any]) -> dict[str, int]:
    """Return by queue the running jobs plus those that only wait for a slot."""
    busy = {row["queue"]: row["jobs"] for row in facts["busy"]}
    limits = {row["queue"]: row for row in facts["limits"]}
    run_ms = {row["name"]: statistics.percentile_ms(row["run"], 0.95) for row in facts["waits"]}
    limited = grouped(facts["limited"], "queue")
    slots = {}
    for name in {*backlogs, *busy}:
        backlog = backlogs.get(name, queues.Backlog())
        running = busy.get(name, 0)
        # `turns` are the jobs that a fair rule delays. They left their lanes, but only need a slot.
        in_lanes = max(
            0, backlog.total.jobs - backlog.held.jobs - backlog.parked.jobs - backlog.turns
        )
        ready = _within_rules(in_lanes, limited.get(name, []), run_ms.get(name)) + backlog.turns
        if limit := limits.get(name):
            ready = 0 if limit["paused"] else min(ready, _room(limit, running, run_ms.get(name)))
        slots[name] = running + ready
    return slots


def _within_rules(in_lanes: int, values: list[Row], run_ms: float | None) -> int:
    """Return how many jobs could start, given the rows of figures/limited_jobs of a queue.

    There is a row for each rule and each value that it limits separately, such as a tenant.
    """
    # The rows count a sample of the lanes. Each has the size of that sample in `examined`.
    scale = in_lanes / values[0]["examined"] if values and values[0]["examined"] else 0.0
    ready = float(in_lanes)
    for row in values:
        covered = row["in_lanes"] * scale
        allowed = min(covered + row["held"], _room(row, row["running"], run_ms))
        ready += allowed - covered  # `ready` has counted all covered jobs so far
    return max(0, round(ready))


def _room(limit: Row, running: int, run_ms: float | None) -> int:
    """Return how many more slots the limit of a queue or a rule lets its jobs use."""
    ceilings = [limit["max_running"]] if limit["max_running"] else []
    if limit["rate_limit"] and run_ms is None:
        # The run time is unknown, so each start of one period gets a slot.
        ceilings.append(running + limit["rate_limit"])
    elif limit["rate_limit"] and run_ms is not None:
        # Jobs that start at this rate, and run for this long, occupy this many slots.
        ceilings.append(math.ceil(limit["rate_limit"] / limit["rate_period_s"] * run_ms / 1e3))
    return max(0, int(min(ceilings)) - running)
