"""The rates of a queue in the last minute, and where they take its backlog."""

from collections.abc import Mapping
from typing import Any, Final, TypedDict, cast

from awa.core.engine.observing import statistics

# A smaller net outflow, as a share of the inflow, counts as steady.
STEADY_SHARE: Final = 0.02


class Flow(TypedDict):
    """The rates of a queue, and where its backlog is heading. None means unknown."""

    rate_in_per_s: float | None
    rate_out_per_s: float | None
    started_per_s: float | None
    failed_per_s: float | None
    empty_in_s: float | None
    worked_off_in_s: float | None
    trend: str


def within_limit(per_s: float, limits: Mapping[str, Any] | None) -> float:
    """Cap a measured rate at the queue's rate limit, which may be newer than the measurement."""
    if limits is None or limits["rate_limit"] is None:
        return per_s
    return min(per_s, float(limits["rate_limit"] / limits["rate_period_s"]))


def flow(
    waiting: int,
    noted: Mapping[str, Any] | None,
    fresh: statistics.Freshness,
    limits: Mapping[str, Any] | None = None,
) -> Flow:
    """Return the rates in and out, the trend of the backlog, and when it will be empty."""
    if not fresh.is_known:
        return cast("Flow", dict.fromkeys(Flow.__annotations__) | {"trend": "unknown"})
    noted = noted or {}

    def per_s(*names: str) -> float:
        return fresh.rate(sum(noted.get(name, 0) for name in names)) or 0.0

    into = per_s("arrived")
    out_of = within_limit(per_s("started"), limits)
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
        empty_in_s = round(waiting / net, 1)
        trend = "shrinking"
    return {
        "rate_in_per_s": into,
        "rate_out_per_s": per_s("completed", "failed", "cancelled"),
        "started_per_s": per_s("started"),
        "failed_per_s": per_s("failed", "retried"),
        "empty_in_s": empty_in_s,
        "worked_off_in_s": waiting / out_of if out_of and not is_failing else None,
        "trend": trend,
    }
