"""The types for the table of ties and effects. `table.py` has its contents."""

from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass
from typing import Final, TypeAlias

from awa.batch.kinds.effects import Effect


@dataclass(frozen=True, slots=True)
class Stop:
    """A way in which a change stops jobs permanently, so that a policy for `cancel` covers it."""

    why: str
    would_run: str
    """A cheap condition, false for a job `j` that this can't stop, or that wouldn't run anyway."""


@dataclass(frozen=True, slots=True)
class Case:
    """A warning about some jobs with a tie or, with `skips`, the reason for skipping them.

    Conditions read the job `j`, its values `n` after the change, and for a duplicate the job `k`
    that is kept in its place. `detail` can also read the `ids` of all `selected` jobs.
    """

    text: str
    """The sentence. `{jobs}` is their number, and `{detail}` the `detail` of one of them."""
    when: str = "$tie"
    """The condition. `$tie` stands for the tie's own, and `$operation` for the filter's."""
    _: KW_ONLY
    skips: str | None = None
    """The reason that their items get."""
    is_checked_by_kind: bool = False
    """True if the SQL that changes the jobs has to decide this itself, so `when` only predicts."""
    is_compared: bool = False
    """True if the skipped jobs are among the duplicates, and not left out before the comparison."""
    detail: str = "''"
    """A text about the job. The case doesn't apply if it is null."""
    counts_others: bool = False
    """True if `detail` is a number of other jobs, and `{jobs}` their sum. It is never sampled."""
    lists_details: bool = False
    """True if `{detail}` is made from all different details, one on each line."""
    detail_in_words: Callable[[str], str] = str
    noun: str = "job"
    hint: str | None = None
    """A cheap precondition, for a case that looks up each job although its tie doesn't."""
    instead_of_tie: str | None = None
    """The cheap condition for `$tie`, if the case is about similar jobs that lack the tie."""
    without: str | None = None
    """The search term that leaves out those jobs."""
    only: str | None = None
    """The search term that selects the skipped jobs, if it is more familiar than `is:`."""
    if_sets: tuple[str, ...] = ()
    """The case applies only if the change can set one of these columns."""
    with_field: str | None = None
    """The case applies only if the spec has this field. Its SQL can read the kind's parameters."""
    without_field: str | None = None
    """The case doesn't apply if the spec has this field."""
    has_search: bool = True
    """False if the jobs needn't have the tie before the change, so no term leaves them out."""
    needs_consent: bool = False
    stops: Stop | None = None
    if_named: bool | None = None
    """True if it only applies when the filter names the tie, and false if only when it doesn't."""
    if_excludes: str | None = None
    """The case applies only if the filter leaves out the jobs with this other tie."""
    unless_excludes: str | None = None
    """The case doesn't apply if the filter leaves out the jobs with this other tie."""
    in_rules: bool | None = None
    """True if it only applies to rules, and false if only to operations."""


Cell: TypeAlias = tuple[Case, ...]
CARRIES: Final[Cell] = ()
"""The change takes the tie along, or is meant to override it, so there is nothing to say."""
Row: TypeAlias = Mapping[Effect, Cell]
"""What each effect means for a tie. A test fails unless every effect is in exactly one key."""

ENDED: Final = "j.state IN ('completed', 'failed', 'cancelled')"
WILL_WAIT: Final = "n.state IN ('available', 'scheduled', 'retryable', 'waiting_external')"
WAITING: Final = f"$tie AND NOT {ENDED}"
COMPLETED: Final = "$tie AND j.state = 'completed'"
MOVED: Final = "(n.queue <> j.queue OR n.priority <> j.priority)"
AFFECTED: Final = {
    Effect.STOPS: f"NOT {ENDED} AND n.state IN ('failed', 'cancelled')",
    Effect.RESTORES: f"{ENDED} AND {WILL_WAIT}",
    Effect.MOVES: f"{MOVED} AND {WILL_WAIT}",
}
"""The jobs that have an effect, because an undo can stop some jobs and restore or move others."""


def irreplaceable(description: str, when: str = "$tie") -> Case:
    """Return the case of jobs that aren't compared with others, and so are never duplicates."""
    text = f"This leaves out {{jobs}} that no other job can replace: {description}."
    return Case(text, when, skips="no_longer_duplicate", if_named=False)
