"""Findings about rules, so that none is forgotten."""

from collections.abc import Iterator
from datetime import datetime

from awa.core.db.run import Row
from awa.core.formatting import format_span, quantity
from awa.monitoring.findings import Finding, Severity


def about_rules(rules: list[Row], now: datetime) -> Iterator[Finding]:
    """Report each active rule, and each operation that holds jobs."""
    for rule in rules:
        age = format_span((now - rule["created_at"]).total_seconds())
        reason = f" with the reason “{rule['reason']}”" if rule["reason"] else ""
        bound = "" if rule["held_is_exact"] else "at least "
        if rule["is_operation"]:
            yield Finding(
                "rule_active",
                Severity.WARNING,
                f"A batch operation holds {bound}{quantity(rule['held'])}",
                f"{rule['created_by']} submitted it {age} ago{reason}.",
                "The jobs can start when it has reached them or has ended.",
                f"awa batch-ops show {rule['id']}",
                page="operations",
            )
            continue
        held = f" It holds {bound}{quantity(rule['held'])}." if rule["held"] else ""
        left_s = rule["expires_at"] and (rule["expires_at"] - now).total_seconds()
        expiry = "never expires" if left_s is None else f"expires in {format_span(max(left_s, 0))}"
        yield Finding(
            "rule_active",
            Severity.WARNING,
            f"Rule in force: {rule['description']}",
            f"{rule['created_by']} created it {age} ago{reason}.{held} It {expiry}.",
            "End it when it is no longer needed.",
            f"awa rule end {rule['id']}",
            page="rules",
        )
