"""The result of a check, and how a list of them is reported."""

from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any, Final

from awa.core.formatting import quantity
from awa.toolkit.fleet import for_database

NAMES_MAX: Final = 3


class Severity(StrEnum):
    """The urgency of a finding: a problem needs action now, a warning soon."""

    OK = "ok"
    WARNING = "warning"
    PROBLEM = "problem"


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check.

    The console links to `queues` if there are any, otherwise to `page`.
    """

    code: str
    severity: Severity
    title: str
    detail: str = ""
    next_step: str = ""
    command: str = ""
    page: str = ""
    queues: tuple[str, ...] = ()
    database: str | None = None

    def of(self, database: str | None) -> "Finding":
        """Return the finding as one about this database of a fleet."""
        return replace(self, database=database, command=for_database(self.command, database))


def by_severity(found: Collection[Finding]) -> list[Finding]:
    """Sort findings, the most severe first."""
    return sorted(found, key=lambda finding: -list(Severity).index(finding.severity))


def report(found: list[Finding]) -> dict[str, Any]:
    """Return sorted findings as the API and `awa doctor --json` show them."""
    numbers = Counter(finding.severity for finding in found)
    urgent = [
        quantity(numbers[severity], severity)
        for severity in (Severity.PROBLEM, Severity.WARNING)
        if numbers[severity]
    ]
    return {
        "severity": found[0].severity if found else Severity.OK,
        "summary": " and ".join(urgent) or "No problems found",
        "findings": found,
    }


def some(names: list[str]) -> str:
    """Return the first names and how many more there are."""
    shown = ", ".join(names[:NAMES_MAX])
    more = len(names) - NAMES_MAX
    return f"{shown} and {more} more" if more > 0 else shown
