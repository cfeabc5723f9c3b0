"""Findings about operations and rules that need an operator's attention."""

from collections.abc import Iterator, Mapping
from datetime import datetime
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
        age = format_span(age_s)
        reason = f" with the reason “{rule['reason']}”" if rule["reason"] else ""
        bound = "" if rule["held_is_exact"] else "at least "
        if rule["is_operation"]:
            yield Finding(
                "rule_active",
                Severity.NOTE,
                f"A bulk operation holds {bound}{quantity(rule['held'])}",
                f"{rule['created_by']} submitted it {age} ago{reason}.",
                "The jobs can start when it has reached them or has ended.",
                f"awa bulk show {rule['id']}",
                page="operations",
                subject=str(rule["id"]),
            )
            continue
        held = f" It holds {bound}{quantity(rule['held'])}." if rule["held"] else ""
        is_permanent = rule["action"] in ("breaker", "fair")
        left_s = rule["expires_at"] and (rule["expires_at"] - now).total_seconds()
        expiry = "never expires" if left_s is None else f"expires in {format_span(max(left_s, 0))}"
        yield Finding(
            "rule_active",
            Severity.NOTE,
            f"Rule in force: {rule['description']}",
            f"{rule['created_by']} created it {age} ago{reason}.{held} It {expiry}.",
            "" if is_permanent else "End it when it is no longer needed.",
            "" if is_permanent else str(Command.of("rule", "end", rule["id"])),
            page="rules",
            subject=str(rule["id"]),
            rule_id=str(rule["id"]),
        )
        if rule["action"] == "hold" and left_s is not None and left_s <= EXPIRING_S:
            yield Finding(
                "hold_expiring",
                Severity.WARNING,
                f"A hold is about to expire: {rule['description']}",
                f"It {expiry}, and its jobs can then start.{held}",
                "Extend it if the cause isn't fixed yet.",
                str(Command.of("rule", "change", rule["id"], "--for", "2h")),
                page="rules",
                subject=str(rule["id"]),
                rule_id=str(rule["id"]),
            )
        elif age_s >= OLD_RULE_S and _is_temporary(rule):
            yield Finding(
                "rule_old",
                Severity.WARNING,
                f"A rule has been in force for more than a day: {rule['description']}",
                f"{rule['created_by']} created it {age} ago{reason}.{held} It {expiry}.",
                "End it if it is no longer needed. If it is permanent, declare it in code instead.",
                str(Command.of("rule", "end", rule["id"])),
                page="rules",
                subject=str(rule["id"]),
                rule_id=str(rule["id"]),
            )


def _is_temporary(rule: Row) -> bool:
    """Return whether a rule looks like the response to an incident, which somebody must end."""
    is_policy = rule["name"] is not None or "per" in rule["spec"]
    return rule["action"] in ("hold", "limit") and not is_policy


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
            yield Finding(
                "approval_requested",
                Severity.WARNING,
                f"An operation waits for an approval: {row['op_kind']}",
                request,
                "Approve or reject it.",
                str(Command.of("bulk", "approve", row["id"])),
                page="operations",
                subject=str(row["id"]),
            )
        elif row["state"] == "paused" and row["trial"]["state"] != "failed":
            yield Finding(
                "trial_paused",
                Severity.WARNING,
                f"An operation was paused during its trial: {row['op_kind']}",
                batch.trial_in_words(row["trial"]),
                "Stop or resume it.",
                f"awa bulk show {row['id']}",
                page="operations",
                subject=str(row["id"]),
            )
        else:
            has_failed = row["trial"]["state"] == "failed"
            yield Finding(
                "trial_failed" if has_failed else "trial_stalled",
                Severity.WARNING,
                f"The trial of an operation {'has failed' if has_failed else 'has no result'}: "
                f"{row['op_kind']}",
                batch.trial_in_words(row["trial"]),
                "Stop or resume it." if has_failed else "Get its jobs to run, or stop it.",
                f"awa bulk show {row['id']}",
                page="operations",
                subject=str(row["id"]),
            )


def _stalled_holds(operations: list[Row]) -> Iterator[Finding]:
    for row in operations:
        yield Finding(
            "hold_stalled",
            Severity.WARNING,
            f"An operation holds its jobs, but stands still: {row['op_kind']}",
            f"It is {row['state']}, and has taken no step for {format_span(row['idle_s'])}. The "
            "jobs that it has yet to change can't start.",
            "See why it waits, and let it continue. Stopping it releases the jobs unchanged.",
            f"awa bulk show {row['id']}",
            page="operations",
            subject=str(row["id"]),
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
