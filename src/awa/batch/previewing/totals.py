"""Add up the previews of the databases, and put their consequences into words."""

from collections import Counter
from collections.abc import Mapping
from itertools import zip_longest
from typing import Final, cast

from awa.batch.previewing import approvals, left_out, lists, moves, sample, times
from awa.batch.previewing import consequence_words as words
from awa.batch.previewing.estimate import record_size
from awa.batch.previewing.part import BREAKDOWN_MAX_VALUES, Part
from awa.batch.records.parts import total
from awa.batch.rows import Preview
from awa.batch.selecting import plan
from awa.core.db.run import Row
from awa.core.fleet.gather import Gathered, as_only, is_fleet
from awa.core.query.advising import remarks
from awa.core.warning_codes import Code, Coded
from awa.toolkit.merge import values

LARGE_MIN_JOBS: Final = 100_000


def added_up(gathered: Gathered[Part]) -> Preview:
    """Return the preview of all databases, in the form that `parts.py` describes."""
    parts = gathered.check().results
    previews = {name: _in_words(part.summary, as_only(part)) for name, part in parts.items()}
    if not is_fleet(parts):
        (only_preview,) = previews.values()
        return only_preview
    summary = _totals(
        {name: dict(part.summary) for name, part in parts.items()}, gathered.unreachable
    )
    for name, database_summary in summary["databases"].items():
        database_summary |= {field: previews[name][field] for field in ("consequences", "warnings")}
        database_summary["warnings"] += approvals.warnings(parts[name].why)
    return _in_words(summary, parts)


def _in_words(summary: Preview, parts: Mapping[str, Part]) -> Preview:
    """Return a preview with the consequences and the findings of these parts."""
    findings = remarks.by_database({name: part.findings for name, part in parts.items()})
    counted = [case for part in parts.values() for case in part.counted]
    change = next(iter(parts.values())).change
    if summary["total_matched"] >= LARGE_MIN_JOBS and not change.is_rule:
        findings.append(Coded(Code.RECORD_SIZE, record_size(summary["total_matched"])))
    if uncounted := summary["uncounted_states"]:
        findings.append(Coded(Code.UNCOUNTED_STATES, left_out.warning(uncounted)))
    warnings = moves.warnings(summary["moves"]) + summary["warnings"] + findings
    return words.added_to(summary | {"warnings": warnings}, change, counted)


def _totals(parts: dict[str, Row], unreachable: dict[str, str]) -> Preview:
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
        "warnings": list(dict.fromkeys(text for row in rows for text in row["warnings"])),
        "plan_token": plan.fleet_token(tokens) if all(tokens.values()) else None,
        "plan_expires_at": min(values(rows, "plan_expires_at"), default=None),
        "databases": parts,
        "unreachable": unreachable,
    }
    if reports := [row.pop("unmatched") for row in rows if "unmatched" in row]:
        totals["unmatched"] = lists.merge_reports(reports, is_complete=not unreachable)
    return cast("Preview", rows[0] | totals)
