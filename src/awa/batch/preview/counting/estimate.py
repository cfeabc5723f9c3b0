"""Estimate how long an operation takes."""

from collections.abc import Mapping
from typing import Any, Final

from awa.batch.rows import Estimate, Preview

# The rate of a small server, used until an operation has run here.
ASSUMED_PER_S: Final = 20_000.0


def estimate(measured: float | None, jobs: int) -> Estimate:
    """Estimate the duration for a number of jobs, from the latest rate in this database."""
    rate = measured or ASSUMED_PER_S
    return {
        "duration_s": round(jobs / rate, 3),
        "rate_per_s": round(rate, 1),
        "measured": measured is not None,
    }


def within_limits(preview: Preview, options: Mapping[str, Any]) -> Preview:
    """Return a preview whose estimate respects the options `max_rows_per_second` and `max_jobs`.

    In a fleet, the rate applies in each database, and the databases share `max_jobs`.
    """
    max_per_s = options.get("max_rows_per_second")
    max_jobs = options.get("max_jobs")
    total = preview["total_matched"]
    if not total or not (max_per_s or max_jobs):
        return preview
    share = min((max_jobs or total) / total, 1)
    if "databases" not in preview:
        return preview | {"estimate": _limited(preview, share, max_per_s)}
    parts: dict[str, Any] = {
        name: part | {"estimate": _limited(part, share, max_per_s)}
        for name, part in preview["databases"].items()
    }
    estimates = [part["estimate"] for part in parts.values()]
    whole: Estimate = preview["estimate"] | {
        "duration_s": max(part["duration_s"] for part in estimates),
        "rate_per_s": sum(part["rate_per_s"] for part in estimates),
    }
    return {**preview, "estimate": whole, "databases": parts}


def _limited(part: Preview, share: float, max_per_s: int | None) -> Estimate:
    unlimited = part["estimate"]
    rate = min(unlimited["rate_per_s"], max_per_s or unlimited["rate_per_s"])
    duration_s = round(share * part["total_matched"] / rate, 3)
    return unlimited | {"duration_s": duration_s, "rate_per_s": float(rate)}


def is_founded(expected: Estimate) -> bool:
    """Return whether an estimate follows from a measurement or a limit, and not from a guess."""
    return expected["measured"] or expected["rate_per_s"] < ASSUMED_PER_S
