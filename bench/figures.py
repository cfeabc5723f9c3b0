"""Medians, percentiles and alternating measurements."""

from collections.abc import Callable, Mapping, Sequence
from statistics import median

__all__ = ["in_turns", "median", "percentile", "rate"]


def percentile(values: Sequence[float], share: float) -> float:
    """Return the value that `share` (0 to 1) of the values don't exceed."""
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(share * len(ordered)))]


def rate(count: int, seconds: float) -> float:
    """Return the count per second."""
    return count / max(seconds, 1e-9)


def in_turns[T](rounds: int, measurements: Mapping[str, Callable[[], T]]) -> dict[str, list[T]]:
    """Run all measurements alternately, `rounds` times, so that other programs affect them
    equally.
    """
    seen: dict[str, list[T]] = {name: [] for name in measurements}
    for _ in range(rounds):
        for name, measure in measurements.items():
            seen[name].append(measure())
    return seen
