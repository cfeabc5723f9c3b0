"""Findings about operations and rules that need an operator's attention."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import Any, Final

from awa import batch
from awa.core.command import Command
from awa.core.db.run import Row
from awa.core.units.formatting import format_span, quantity
from awa.monitoring.findings import Finding, Severity

# Leaves time to extend a hold before its jobs start.
EXPIRING_S: Final = 15 * 60
OLD_RULE_S: Final = 86_400


def about_operations(facts: Mapping[str, Any]) -> Iterator[Finding]:
    """Return the findings for the facts of `diagnosis.queries`."""
    yield from _hold(facts["hold"], facts["now"])
    yield from _rules(facts["rules"], facts["now"])
    yield from _webhook(facts["notice"])
    yield from _gates(facts["gates"])
    yield from _stalled_holds(facts["stalled_holds"])
    yield from _older_leader(facts["older_leader"])
    yield from _throttled(facts["throttled"])


def _hold(hold: Row | None, now: datetime) -> Iterator[Finding]:
    if hold is not None:
        since = format_span((now - hold["held_at"]).total_seconds())
        reason = f" with the reason “{hold['reason']}”" if hold["reason"] else ""
        yield Finding(
            "operations_held",
            Severity.WARNING,
            "All bulk operations are frozen",
            f"{hold['held_by']} froze them {since} ago{reason}.",
            "Unfreeze them when they may continue.",
            "awa bulk unfreeze",
            page="operations",
        )


def _rules(rules: list[Row], now: datetime) -> Iterator[Finding]:
    """Report each active rule, and each operation that holds jobs."""
    for rule in rules:
        age_s = (now - rule["created_at"]).total_seconds()
        reason = f" with the reason “{rule['reason']}”" if rule["reason"] else ""
        when = f"{format_span(age_s)} ago{reason}"
        jobs = ("" if rule["held_is_exact"] else "at least ") + quantity(rule["held"])
        if rule["is_operation"]:
            title = f"A bulk operation holds {jobs}"
            detail = f"{rule['created_by']} submitted it {when}."
            step = "The jobs can start when it has reached them or has ended."
            yield replace(_about(rule, "rule_active", title, detail, step), severity=Severity.NOTE)
            continue
        held = f" It holds {jobs}." if rule["held"] else ""
        left_s = rule["expires_at"] and (rule["expires_at"] - now).total_seconds()
        expiry = "never expires" if left_s is None else f"expires in {format_span(max(left_s, 0))}"
        detail = f"{rule['created_by']} created it {when}.{held} It {expiry}."
        is_policy = _is_policy(rule)
        end = "" if is_policy else str(Command.of("rule", "end", rule["id"]))
        finding = partial(Finding, page="rules", subject=str(rule["id"]), rule_id=str(rule["id"]))
        yield finding(
            "rule_active",
            Severity.NOTE,
            f"Rule in force: {rule['description']}",
            detail,
            "" if is_policy else "End it when it is no longer needed.",
            end,
            _is_routine=not rule["held"] and (is_policy or rule["action"] != "cancel"),
        )
        if rule["action"] == "hold" and left_s is not None and left_s <= EXPIRING_S:
            yield finding(
                "hold_expiring",
                Severity.WARNING,
                f"A hold is about to expire: {rule['description']}",
                f"It {expiry}, and its jobs can then start.{held}",
                "Extend it if the cause isn't fixed yet.",
                str(Command.of("rule", "change", rule["id"], "--for", "2h")),
            )
        elif age_s >= OLD_RULE_S and rule["action"] in ("hold", "limit") and not is_policy:
            title = f"A rule has been in force for more than a day: {rule['description']}"
            step = "End it if it is no longer needed. If it is permanent, declare it in code."
            yield finding("rule_old", Severity.WARNING, title, detail, step, end)


def _is_policy(rule: Row) -> bool:
    """Return whether a rule is declared or meant to stay, unlike a response to an incident."""
    return bool(rule["name"]) or "per" in rule["spec"] or rule["action"] in ("breaker", "fair")


def _about(operation: Row, code: str, title: str, detail: str, step: str) -> Finding:
    """Return a warning about one operation."""
    subject = str(operation["id"])
    warning = partial(Finding, code, Severity.WARNING, page="operations", subject=subject)
    return warning(title, detail, step, f"awa bulk show {subject}")


def _webhook(notice: Mapping[str, Any] | None) -> Iterator[Finding]:
    if notice:
        yield Finding(
            "webhook",
            Severity.WARNING,
            "The webhook for operations has failed",
            f"The notice for operation {notice['id']} was not delivered: {notice['error']}.",
            "Check AWA_OPERATION_WEBHOOK_URL and its receiver. Notices are retried for an hour.",
        )


def _gates(operations: list[Row]) -> Iterator[Finding]:
    """Report each request for an approval, and each trial that has failed, stalls or is paused."""
    for row in operations:
        if request := row["state"] == "pending" and batch.approval_in_words(row["approval"]):
            title = f"An operation waits for an approval: {row['op_kind']}"
            yield _about(row, "approval_requested", title, request, "Approve or reject it.")
            continue
        step = "Stop or resume it."
        if row["trial"]["state"] == "failed":
            code, title = "trial_failed", "The trial of an operation has failed"
        elif row["state"] == "paused":
            code, title = "trial_paused", "An operation was paused during its trial"
        else:
            code, title = "trial_stalled", "The trial of an operation has no result"
            step = "Get its jobs to run, or stop it."
        detail = batch.trial_in_words(row["trial"])
        yield _about(row, code, f"{title}: {row['op_kind']}", detail, step)


def _stalled_holds(operations: list[Row]) -> Iterator[Finding]:
    for row in operations:
        yield _about(
            row,
            "hold_stalled",
            f"An operation holds its jobs, but stands still: {row['op_kind']}",
            f"It is {row['state']}, and has taken no step for {format_span(row['idle_s'])}. The "
            "jobs that it has yet to change can't start.",
            "See why it waits, and let it continue. Stopping it releases the jobs unchanged.",
        )


def _older_leader(waiting: Row | None) -> Iterator[Finding]:
    if waiting is not None:
        yield Finding(
            "older_leader",
            Severity.WARNING,
            "Bulk operations wait for a newer maintenance leader",
            f"The leader, process {waiting['pid']} on {waiting['host']}, runs an earlier release, "
            "which can't change items in this schema. Jobs that an operation holds wait too.",
            "Finish the upgrade. The operations then continue by themselves.",
            f"awa bulk show {waiting['id']}",
            page="runtimes",
        )


def _throttled(operations: list[Row]) -> Iterator[Finding]:
    if operations:
        yield Finding(
            "operations_throttled",
            Severity.WARNING,
            f"The dispatch guard throttles {quantity(len(operations), 'bulk operation')}",
            batch.throttle_in_words(operations[0]["throttle"]),
            "Operations return to full speed by themselves. If this lasts, remove the cause or "
            "raise the limit. Operations with priority 1 are never throttled.",
            f"awa bulk show {operations[0]['id']}",
            page="operations",
        )
