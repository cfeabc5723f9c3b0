"""Add up the counts of the databases."""

from collections import Counter
from collections.abc import Mapping
from itertools import zip_longest
from typing import cast

from awa.batch.preview.counting import list_reports, moves, sample, times
from awa.batch.preview.counting.tally import BREAKDOWN_MAX_VALUES, Tally
from awa.batch.request import plan
from awa.batch.request.records.parts import total
from awa.batch.rows import Preview
from awa.core.db.run import Row
from awa.core.fleet.gather import is_fleet
from awa.toolkit.merge import values


def added_up(counted: Mapping[str, Tally], unreachable: dict[str, str]) -> Preview:
    """Return the counts of all databases, in the form that `records/parts.py` describes."""
    if not is_fleet(counted):
        (only_tally,) = counted.values()
        return only_tally.summary
    parts: dict[str, Row] = {name: dict(tally.summary) for name, tally in counted.items()}
    rows = list(parts.values())
    tokens = {name: part.pop("plan_token") for name, part in parts.items()}
    samples = [[job | {"database": name} for job in part["sample"]] for name, part in parts.items()]
    interleaved_samples = [job for jobs in zip_longest(*samples) for job in jobs if job]
    estimates = values(rows, "estimate")
    is_complete = len(values(rows, "ineligible")) == len(rows)
    totals = {
        "total_matched": total(rows, "total_matched"),
        "noop": total(rows, "noop"),
        "skipped": total(rows, "skipped"),
        "unchecked": total(rows, "unchecked"),
        "prefetched": total(rows, "prefetched"),
        "reselected": total(rows, "reselected"),
        "descendants": total(rows, "descendants"),
        "sample": sorted(interleaved_samples[: sample.SAMPLE_ROWS], key=lambda job: job["id"]),
        "breakdown": {
            dimension: dict(Counter(counts).most_common(BREAKDOWN_MAX_VALUES))
            for dimension, counts in total(rows, "breakdown").items()
        },
        "moves": moves.added_up({name: part["moves"] for name, part in parts.items()}),
        "times": times.added_up(values(rows, "times")),
        "ineligible": total(rows, "ineligible") or ({} if is_complete else None),
        "uncounted_states": sorted({state for row in rows for state in row["uncounted_states"]}),
        "estimate": {
            "duration_s": max(values(estimates, "duration_s")),
            "rate_per_s": total(estimates, "rate_per_s"),
            "measured": all(values(estimates, "measured")),
        },
        "plan_token": plan.fleet_token(tokens) if all(tokens.values()) else None,
        "plan_expires_at": min(values(rows, "plan_expires_at"), default=None),
        "databases": parts,
        "unreachable": unreachable,
    }
    if reports := [row.pop("unmatched") for row in rows if "unmatched" in row]:
        totals["unmatched"] = list_reports.merge_reports(reports, is_complete=not unreachable)
    return cast("Preview", rows[0] | totals)
