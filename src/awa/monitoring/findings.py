"""The result of a check, and how a list of them is reported."""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection
from dataclasses import asdict, dataclass, field, replace
from enum import StrEnum
from hashlib import sha256
from typing import Any, Final, TypedDict

from awa.core.command import Command
from awa.core.units.formatting import quantity
from awa.monitoring.offers import Offer
from awa.toolkit.hints import for_database

NAMES_MAX: Final = 3
# A report lists this many findings with the same code, and sums up the others.
SEPARATE_MAX: Final = 10


class Severity(StrEnum):
    """The rank of a finding.

    A problem means that jobs fail permanently or don't run. A warning needs action soon. A note
    reports a rule that somebody made on purpose.
    """

    OK = "ok"
    NOTE = "note"
    WARNING = "warning"
    PROBLEM = "problem"


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check.

    `subject` distinguishes findings with the same code, and stays the same while one lasts. The
    console links to the job, the rule, the kind and the queues, or otherwise to `page`.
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
    subject: str = ""
    kind: str | None = None
    job_id: int | None = None
    rule_id: str | None = None
    offer: Offer | None = None
    workflow_kind: str | None = None  # of the workflows to retry instead of their failed children
    since: str | None = None  # when a rule came into force for the value, in ISO 8601
    search: str = ""  # the jobs that the next step changes
    _example_id: int | None = None  # a job that the text names, for the link of a notice
    _is_routine: bool = False  # a note about a rule that holds nothing back, or needs nobody
    # The finding before `of` limited its commands. orjson leaves out names with an underscore.
    _original: Finding | None = field(default=None, repr=False, compare=False)

    @property
    def key(self) -> str:
        """The identity of the finding within its database, which doesn't reveal the subject."""
        digest = sha256(self.subject.encode(errors="replace")).hexdigest()[:16]
        return f"{self.code}-{digest}" if self.subject else self.code

    @property
    def needs_attention(self) -> bool:
        """True if somebody has to act, or to know that jobs are held on purpose."""
        if self.severity is Severity.NOTE:
            return bool(self.next_step) and not self._is_routine
        return self.severity is not Severity.OK

    def of(self, database: str | None) -> Finding:
        """Return the finding as one about this database of a fleet."""
        limited = self.with_commands(lambda text: for_database(text, database))
        return replace(limited, database=database, _original=self.for_all_databases())

    def for_all_databases(self) -> Finding:
        """Return the finding as it was before `of`."""
        return self._original or self

    def suggests(self, *words: str) -> bool:
        """Return whether the finding's command begins with these words."""
        return f"{self.for_all_databases().command} ".startswith(f"{Command.of(*words)} ")

    def json(self) -> dict[str, Any]:
        """Return the finding as the API shows it."""
        document = asdict(self)
        del document["_original"], document["_example_id"], document["_is_routine"]
        return document

    def for_notice(self) -> dict[str, Any]:
        """Return the finding as a notice stores it."""
        return self.json() | {"job_id": self.job_id or self._example_id}

    def with_commands(self, rewrite: Callable[[str], str]) -> Finding:
        """Return the finding with each text rewritten that may suggest a command."""
        offer = self.offer and replace(self.offer, command=rewrite(self.offer.command))
        return replace(
            self, next_step=rewrite(self.next_step), command=rewrite(self.command), offer=offer
        )


class Diagnosis(TypedDict):
    """The findings, with the worst severity and a sentence that counts them."""

    severity: Severity
    summary: str
    findings: list[Finding]


def by_severity(findings: Collection[Finding]) -> list[Finding]:
    """Sort findings, the most severe first."""
    return sorted(findings, key=lambda finding: -list(Severity).index(finding.severity))


def report(findings: list[Finding]) -> Diagnosis:
    """Return sorted findings as the API and `awa doctor --json` show them."""
    is_urgent = bool(findings) and findings[0].severity in (Severity.PROBLEM, Severity.WARNING)
    listed = folded(findings)
    counts = in_numbers(listed)
    return {
        "severity": findings[0].severity if is_urgent else Severity.OK,
        "summary": counts if is_urgent else ", ".join(filter(None, ("No problems found", counts))),
        "findings": listed,
    }


def folded(findings: list[Finding]) -> list[Finding]:
    """Replace the end of each long series of similar findings by one that sums it up."""
    series: dict[object, list[Finding]] = defaultdict(list)
    for finding in findings:
        series[finding.code, finding.severity, finding.database, finding._is_routine].append(
            finding
        )
    listed = []
    for similar in series.values():
        rest = similar[SEPARATE_MAX:]
        listed += similar if len(rest) < 2 else [*similar[:SEPARATE_MAX], _summed_up(rest)]
    return listed


def _summed_up(rest: list[Finding]) -> Finding:
    first, *others = rest
    is_same_step = all(other.next_step == first.next_step for other in others)
    return Finding(
        first.code,
        first.severity,
        and_more(first.title, len(others)),
        f"Also: {some([finding.title for finding in others])}.",
        first.next_step if is_same_step else "",
        page=first.page or "kinds",
        database=first.database,
        _is_routine=first._is_routine,
    )


def and_more(title: str, others: int) -> str:
    """Return the title of a finding that stands for similar ones."""
    return f"{title}, and {others:,} more like it" if others else title


def in_numbers(findings: Collection[Finding]) -> str:
    """Return a text such as "1 problem, 2 warnings and 1 note"."""
    numbers = Counter(finding.severity for finding in findings)
    ranks = (Severity.PROBLEM, Severity.WARNING, Severity.NOTE)
    parts = [quantity(numbers[rank], rank) for rank in ranks if numbers[rank]]
    return " and ".join(filter(None, (", ".join(parts[:-1]), *parts[-1:])))


def some(names: list[str]) -> str:
    """Return the first names and how many more there are."""
    shown = ", ".join(names[:NAMES_MAX])
    more = len(names) - NAMES_MAX
    return f"{shown} and {more} more" if more > 0 else shown
