"""The rates of a queue, and where they take its backlog."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, TypedDict, cast

from awa.core.db.run import Row
from awa.core.engine.observing import statistics

# A smaller net outflow, as a share of the inflow, counts as steady.
STEADY_SHARE: Final = 0.02
# A rate is measured over at least this many starts, and this many for each slot.
ENOUGH_STARTS: Final = 50
ENOUGH_ROUNDS: Final = 3


class Flow(TypedDict):
    """The rates of a queue, and where its backlog is heading. None means unknown."""

    rate_in_per_s: float | None
    rate_out_per_s: float | None
    started_per_s: float | None
    failed_per_s: float | None
    empty_in_s: float | None
    worked_off_in_s: float | None
    trend: str


def expected_starts(
    recent: Sequence[Row], slots: int, controls: Row, fresh: statistics.Freshness
) -> float:
    """Return how many jobs start in a second, as things stand. Returns 0 without a basis.

    `recent` are the rows of queues/recent_activity. The newest that have enough starts decide, so
    the estimate follows a resumed queue or a new limit within seconds.
    """
    if not (fresh.is_known and recent):
        return 0.0

    def starts(row: Row) -> int:
        # Among jobs that workers return as unknown, only an end shows that a handler has started.
        return int(row["ended"] - row["other"] if controls["has_returned"] else row["started"])

    room = min(slots, controls["max_running"] or slots) or 1
    enough = max(ENOUGH_STARTS, ENOUGH_ROUNDS * room)
    if basis := next((row for row in recent if starts(row) >= enough), None):
        per_s: float = starts(basis) / basis["seconds"]
    else:
        minute = recent[-1]
        per_s = starts(minute) / fresh.seconds
        if minute["run_s"]:  # long jobs start in waves, which a minute may or may not contain
            per_s = min(per_s, room * minute["ended"] / minute["run_s"])
    if controls["rate_limit"] is not None:  # the limit may be newer than the statistics
        per_s = min(per_s, controls["rate_limit"] / controls["rate_period_s"])
    return per_s


def wait_for_rate_s(ahead: int, controls: Row) -> float:
    """Return the least time for which a queue's rate limit delays the job behind these jobs."""
    if controls["rate_limit"] is None or ahead < controls["rate_room"]:
        return 0.0
    periods = (ahead - controls["rate_room"]) // controls["rate_limit"]
    return float(controls["rate_renews_in_s"] + periods * controls["rate_period_s"])


def flow(
    waiting: int,
    noted: Mapping[str, Any] | None,
    fresh: statistics.Freshness,
    out_of: float,
    least_s: float = 0.0,
) -> Flow:
    """Return the rates in and out, the trend of the backlog, and when it will be empty.

    `out_of` are the expected starts per second, and `least_s` the time that limits allow.
    """
    if not fresh.is_known:
        return cast("Flow", dict.fromkeys(Flow.__annotations__) | {"trend": "unknown"})
    noted = noted or {}

    def per_s(*names: str) -> float:
        return fresh.rate(sum(noted.get(name, 0) for name in names)) or 0.0

    into = per_s("arrived")
    net = out_of - into
    is_failing = per_s("failed", "retried") > per_s("completed")
    if is_failing and (waiting or per_s("retried")):
        empty_in_s = None
        trend = "failing"
    elif not waiting:
        empty_in_s = 0.0
        trend = "empty"
    elif abs(net) <= STEADY_SHARE * max(into, out_of):
        empty_in_s = None
        trend = "steady"
    elif net < 0:
        empty_in_s = None
        trend = "growing"
    else:
        empty_in_s = round(max(waiting / net, least_s), 1)
        trend = "shrinking"
    return {
        "rate_in_per_s": into,
        "rate_out_per_s": per_s("completed", "failed", "cancelled"),
        "started_per_s": per_s("started"),
        "failed_per_s": per_s("failed", "retried"),
        "empty_in_s": empty_in_s,
        "worked_off_in_s": max(waiting / out_of, least_s) if out_of and not is_failing else None,
        "trend": trend,
    }
