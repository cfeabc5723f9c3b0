"""Findings about operations that wait for a person."""

from collections.abc import Iterator

from awa import batch
from awa.core.db.run import Row
from awa.monitoring.findings import Finding, Severity


def about_gates(operations: list[Row]) -> Iterator[Finding]:
    """Report each request for an approval, and each trial that has failed or stalls."""
    for row in operations:
        if request := row["state"] == "pending" and batch.approval_in_words(row["approval"]):
            yield Finding(
                "approval_requested",
                Severity.WARNING,
                f"An operation waits for an approval: {row['op_kind']}",
                request,
                "Approve or reject it.",
                f"awa batch-ops approve {row['id']}",
                page="operations",
            )
        else:
            has_failed = row["trial"]["state"] == "failed"
            yield Finding(
                "trial_failed" if has_failed else "trial_stalled",
                Severity.WARNING,
                f"The trial of an operation {'has failed' if has_failed else 'has no result'}: "
                f"{row['op_kind']}",
                batch.trial_in_words(row["trial"]),
                "Cancel or resume it." if has_failed else "Get its jobs to run, or cancel it.",
                f"awa batch-ops show {row['id']}",
                page="operations",
            )
