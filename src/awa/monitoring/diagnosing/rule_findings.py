"""Findings about rules that act by themselves, and about those that can't be evaluated."""

from collections.abc import Iterator
from typing import Final

from awa.core.db.run import Row
from awa.core.units.formatting import quantity
from awa.monitoring.findings import Finding, Severity

# By code: the rank, the title and the next step.
_STATES: Final = {
    "breaker_overdue": (
        Severity.PROBLEM,
        "A circuit breaker has been open for too long for {}",
        "Its jobs use their attempts again, at a low rate. Fix the cause, or hold the jobs.",
    ),
    "breaker_open": (
        Severity.PROBLEM,
        "A circuit breaker is open for {}",
        "Check the service that these jobs call. They resume automatically when it is back.",
    ),
    "flood": (
        Severity.NOTE,
        "Other jobs are served ahead of a flood of {}",
        "No action is needed. If these jobs must finish sooner, add workers.",
    ),
    "rule_observes": (
        Severity.NOTE,
        "A rule would act on {}",
        "It only observes, and holds no job.",
    ),
}


def about_values(states: list[Row]) -> Iterator[Finding]:
    """Report each value that a breaker or a fair rule is in force for, oldest first.

    The values that take turns beside a flood are left out for as long as that flood is reported.
    """
    flooded = {row["rule_id"] for row in states if not row["is_beside_flood"]}
    reported = [row for row in states if not (row["is_beside_flood"] and row["rule_id"] in flooded)]
    for code, (severity, title, next_step) in _STATES.items():
        for row in (state for state in reported if code in _codes(state)):
            yield Finding(
                code,
                severity,
                title.format(row["subject"]),
                row["words"] + (f" Held: {quantity(row['held'])}." if row["held"] else ""),
                next_step,
                f"awa rule show {row['rule_id']}",
                page="rules",
                subject=f"{row['rule_id']} {row['value_key']}",
                _example_id=row["failed_job_id"] if row["error_kind"] else None,
                since=row["opened_at"].isoformat(),
                rule_id=str(row["rule_id"]),
                _is_routine=severity is Severity.NOTE,
            )


def _codes(state: Row) -> tuple[str, ...]:
    """Return a state's finding codes. An overdue breaker is still open, so it has both codes."""
    if state["observe"]:
        return ("rule_observes",)
    if state["action"] == "fair":
        return ("flood",)
    return ("breaker_open", "breaker_overdue") if state["state"] == "overdue" else ("breaker_open",)


def about_declarations(refused: list[Row]) -> Iterator[Finding]:
    """Report each declared rule that would be refused if somebody created it now."""
    for rule in refused:
        yield Finding(
            "declared_rule_misspelt",
            Severity.WARNING,
            f"The declared rule {rule['name']} may have a misspelt name",
            f"{rule['problem']}.",
            "Correct its declaration, unless later jobs will have this name.",
            f"awa rule show {rule['id']}",
            page="rules",
            subject=str(rule["id"]),
            rule_id=str(rule["id"]),
        )


def about_rules(troubled: list[Row]) -> Iterator[Finding]:
    """Report each rule whose filter is invalid, or couldn't be evaluated for recent jobs."""
    for rule in troubled:
        is_invalid = rule["problem"] is not None
        yield Finding(
            "rule_invalid" if is_invalid else "rule_unevaluated",
            Severity.PROBLEM if is_invalid else Severity.WARNING,
            rule["title"],
            rule["detail"],
            "End it, and create it again with another filter."
            if is_invalid
            else "Check these jobs. If the rule should cover them, give it a simpler filter.",
            f"awa {'bulk' if rule['is_operation'] else 'rule'} show {rule['id']}",
            page="operations" if rule["is_operation"] else "rules",
            subject=str(rule["id"]),
            rule_id=None if rule["is_operation"] else str(rule["id"]),
        )
