"""The readable summary of a preview: its changes, warnings and remarks, and the jobs left out.

The console and the terminal show the same outline, for operations, undos and rules.

For programs, a preview's `warnings` repeat some of its other fields in words. The outline
recognizes these warnings by their codes, and shows each fact only once.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from awa.batch.kinds import other_states
from awa.batch.kinds.base import KINDS, UNDO, EditingKind, Kind
from awa.batch.kinds.cancel import Cancel
from awa.batch.preview import facts
from awa.batch.preview.advice.consequence_words import as_warnings
from awa.batch.preview.counting.tally import BREAKDOWN_MAX_VALUES
from awa.batch.preview.facts import Fact
from awa.batch.request import wording
from awa.batch.rows import Consequence, Preview
from awa.core.command import Command
from awa.core.query.filter import JobFilter
from awa.core.states import JobState
from awa.core.units.formatting import quantity
from awa.core.warning_codes import (
    Code,
    Coded,
    Mention,
    code_of,
    having,
    mentions_of,
    without,
    worst_first,
)

_DEAD_LETTER: Final = "dead letter"
_SHOWN_APART: Final = (Code.CONSEQUENCE, Code.LARGE_ARGS, Code.UNCHECKED_JOBS, Code.REMARK)


@dataclass(frozen=True, slots=True)
class Note:
    """A sentence about some of the jobs."""

    text: str
    term: str | None = None
    """The search term that leaves out the jobs of a warning, or selects those that are left out."""

    @property
    def code(self) -> Code | None:
        """The code of the warning, if the sentence is one."""
        return code_of(self.text)

    @property
    def sentence(self) -> str:
        """The text without its `command`."""
        return self.text.sentence if isinstance(self.text, Coded) else self.text

    @property
    def command(self) -> Command | None:
        """The command that ends the text."""
        return self.text.command if isinstance(self.text, Coded) else None

    @property
    def mentions(self) -> tuple[Mention, ...]:
        """The operations that the sentence names."""
        return mentions_of(self.text)


@dataclass(frozen=True, slots=True)
class Outline:
    """The number of jobs that would change, and what an operator must know about them."""

    jobs: int
    warnings: list[Note]
    left_out: list[Note]
    facts: Sequence[Fact] = ()
    breakdown: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    sample: Sequence[dict[str, Any]] = ()
    has_uncounted: bool = False
    """Whether more jobs may be left out than were counted."""
    remarks: Sequence[Note] = ()
    """The facts that are no hazard, such as that an approval is required."""
    listed_max: int = BREAKDOWN_MAX_VALUES
    """The most values that a dimension of the breakdown lists."""


def outline(preview: Mapping[str, Any]) -> Outline:
    """Return the outline of an operation's, an undo's or a rule's preview."""
    consequences = sorted(preview.get("consequences", ()), key=lambda tied: -tied["jobs"])
    not_evaluated = having(preview["warnings"], Code.UNCHECKED_JOBS)
    warnings = [
        Note(tied["text"], tied["without"]) for tied in consequences if not tied["skip_reason"]
    ]
    warnings += map(Note, without(preview["warnings"], *_SHOWN_APART))
    warnings += [
        Note(f"{name} can't be reached, so its jobs aren't counted.{_for_later(preview)}")
        for name in preview.get("unreachable", ())
    ]
    left_out = [Note(tied["text"], tied["only"]) for tied in consequences if tied["skip_reason"]]
    left_out += map(Note, [*not_evaluated, *_unchanged(preview)])
    if preview.get("op_kind") == UNDO:
        warnings = _without_terms(warnings)
        left_out = _without_terms(left_out)
    labelled = _with_dead_letters_named(preview)
    databases = {name: row["total_matched"] for name, row in preview.get("databases", {}).items()}
    return Outline(
        jobs_to_change(preview),
        warnings,
        left_out,
        facts.compared(labelled),
        ({"database": databases} if databases else {}) | facts.breakdown(labelled),
        facts.sample(labelled),
        has_uncounted=bool(preview.get("uncounted_states")),
        remarks=[Note(text) for text in _remarks(preview)],
    )


def jobs_to_change(preview: Mapping[str, Any]) -> int:
    """Return the number of jobs that would change."""
    return int(preview["total_matched"] - preview["noop"] - preview.get("skipped", 0))


def with_fixed_search(preview: Preview) -> Preview:
    """Return the preview without search terms, for an operation whose filter can't change."""
    consequences: list[Consequence] = [
        consequence | {"without": None, "only": None, "needs_consent": False}
        for consequence in preview["consequences"]
    ]
    others = without(preview["warnings"], Code.CONSEQUENCE)
    warnings = worst_first(as_warnings(consequences) + others)
    return preview | {"consequences": consequences, "warnings": warnings}


def needing_consent(preview: Preview) -> list[Consequence]:
    """Return the consequences that an operator is asked about separately."""
    return [tied for tied in preview["consequences"] if tied["needs_consent"]]


def leaving_out(job_filter: JobFilter, declined: Sequence[Consequence]) -> JobFilter:
    """Return the filter without the jobs that have these consequences."""
    if not declined:
        return job_filter
    fields = job_filter.to_json()
    ties = {*fields.get("ties_none", ()), *(tied["tie"] for tied in declined)}
    return JobFilter.parse(fields | {"ties_none": sorted(ties)})


def _remarks(preview: Mapping[str, Any]) -> Iterator[str]:
    """Yield the facts that are no hazard, most of which follow from the preview's counts."""
    yield from having(preview["warnings"], Code.REMARK)
    if claimed := preview.get("prefetched"):
        yield wording.prefetched(claimed)
    running = preview["breakdown"].get("state", {}).get(JobState.RUNNING)
    if running and preview.get("op_kind") == Cancel.name and not preview["spec"].get("running"):
        yield f"{quantity(running)} may finish the current attempt, but no other follows."
    elif running and issubclass(KINDS.get(preview["op_kind"], Kind), EditingKind):
        yield wording.EDIT_OF_RUNNING
    if (reselected := preview.get("reselected")) and preview["op_kind"] == UNDO:
        yield (
            f"This also withdraws the second cancellation of {quantity(reselected)}. The first "
            "cancellation stays in force until it is undone too."
        )
    elif reselected:
        yield (
            f"This also selects {quantity(reselected)} that another operation has already "
            "cancelled. Its undo skips such jobs until this one is undone."
        )


def _with_dead_letters_named(preview: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the preview with "dead letter" instead of the state `failed`, if all jobs are."""
    kind = KINDS.get(preview.get("op_kind", ""))
    if kind is None or not kind.source.letters or not preview["total_matched"]:
        return preview
    return {
        **preview,
        "sample": [job | {"state": _DEAD_LETTER} for job in preview["sample"]],
        "breakdown": preview["breakdown"] | {"state": {_DEAD_LETTER: preview["total_matched"]}},
    }


def _for_later(preview: Mapping[str, Any]) -> str:
    return " Its part can be submitted later." if "op_kind" in preview else ""


def _unchanged(preview: Mapping[str, Any]) -> Iterator[str]:
    """Yield sentences about the jobs that need no change, and those that can't be changed."""
    if noop := preview["noop"]:
        yield wording.unchanged(preview.get("op_kind"), preview.get("spec") or {}, noop)
    ineligible = preview.get("ineligible") or {}
    if preview.get("op_kind") == UNDO:
        for reason, jobs in sorted(ineligible.items()):
            ends = " The report counts each as an error." if reason == "unique_conflict" else ""
            yield f"Can't restore {quantity(jobs)}: {wording.reason_in_words(reason)}.{ends}"
    elif ineligible:
        yield _in_other_states(preview)
    if uncounted := preview.get("uncounted_states"):
        *first, last = sorted(uncounted)
        states = f"{', '.join(first)} or {last}" if first else last
        yield f"Not counted: any {states} jobs that match but can't be changed."


def _in_other_states(preview: Mapping[str, Any]) -> str:
    """Describe the jobs in other states, with the commands for them if a search finds no others."""
    is_search = "op_kind" in preview and "continues" not in preview
    # No other command can repeat a workflow from a step.
    if is_search and not preview["total_matched"] and not preview["spec"].get("from_step"):
        return other_states.warning(preview["op_kind"], preview["filter"], preview["ineligible"])
    return f"Jobs in other states: {other_states.in_words(preview['ineligible'])}."


def _without_terms(notes: list[Note]) -> list[Note]:
    return [replace(note, term=None) for note in notes]
