"""Findings about workflows that can't continue."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from awa import rules, workflows
from awa.core.db.run import Row
from awa.core.units.formatting import format_span, quantity
from awa.monitoring.findings import Finding, Severity, some

# The leader reads these events five times a second.
UNREAD_MAX_S: Final = 30
NAMED_MAX_WORKFLOWS: Final = 3


def about_workflows(
    health: Row, leader: Row | None, active_rules: list[Row] | None = None
) -> Iterator[Finding]:
    """Report unread events, code that doesn't fit, rejected signals, and blocked descendants.

    If none of the `active_rules` is a hold for a held descendant, its rule releases it by itself.
    """
    if health["unread_s"] > UNREAD_MAX_S:
        yield Finding(
            "workflows_not_woken",
            Severity.PROBLEM,
            "Waiting workflows aren't woken",
            f"A signal, the end of a child, a retry or a cancellation has been unread for "
            f"{format_span(health['unread_s'])}. The maintenance leader reads them"
            + (", unless its release has no workflows." if leader else ", but none is running."),
            f"Upgrade the leader ({leader['host']}, process {leader['pid']}), or check its log."
            if leader
            else "Start a maintenance process.",
            page="runtimes",
        )
    for kind, count in sorted(health["changed"].items()):
        yield Finding(
            "workflows_changed",
            Severity.PROBLEM,
            f"The deployed code doesn't fit {quantity(count, 'open workflow')} of the kind {kind}",
            "Each replay raises WorkflowChanged, and is retried until no attempts are left.",
            "Roll back, or deploy code that passes this check.",
            "awa workflow check MODULE:CLIENT --strict",
            subject=kind,
            kind=kind,
        )
    if keyless := health.get("keyless"):
        yield _keyless(keyless)
    yield from map(_rejected, health.get("rejected", ()))
    by_kind: dict[str, list[Row]] = defaultdict(list)
    for row in health["blocked"]:
        if (
            row["reason"] != "held"
            or active_rules is None
            or rules.may_cover(active_rules, "hold", row["kind"], row["queue"])
        ):
            by_kind[row["kind"]].append(row)
    for kind, blocked in by_kind.items():
        yield Finding(
            "workflows_blocked",
            Severity.WARNING,
            f"Workflows wait for jobs of the kind {kind} that don't run",
            " ".join(
                f"{workflows.blocker(row)['description']}, which blocks the workflow "
                f"{row['workflow_id']}."
                for row in blocked[:NAMED_MAX_WORKFLOWS]
            ),
            "The workflows continue once these jobs have run.",
            f"awa workflow show {blocked[0]['workflow_id']}",
            job_id=blocked[0]["workflow_id"],
            subject=kind,
        )


def _keyless(job_ids: list[int]) -> Finding:
    return Finding(
        "children_await_key",
        Severity.WARNING,
        "Children of failed workflows wait for a concurrency key",
        "They start when their workflow's key is free, and other jobs have used it for over a "
        f"minute. The workflows: {some([str(job_id) for job_id in job_ids])}.",
        "A failed workflow doesn't queue for its key. If you retry it, it does.",
        f"awa workflow show {job_ids[0]}",
        job_id=job_ids[0],
    )


def _rejected(row: Row) -> Finding:
    """Report a signal that can't be read. The reason may quote its payload, so it is left out."""
    waiting = ("" if row["is_exact"] else "At least ") + quantity(row["workflows"], "workflow")
    return Finding(
        "signals_rejected",
        Severity.WARNING,
        f"{waiting} of the kind {row['kind']} rejected the payload of the signal {row['signal']}",
        "The payload doesn't fit the type in awa.receive, so the wait for that signal goes on.",
        "Read the reason. Then send a payload that fits to the same workflows, or deploy code that "
        "accepts this one.",
        f"awa workflow show {row['example']}",
        subject=f"{row['kind']} {row['signal']}",
        job_id=row["example"],
    )
