"""Tell from two operations' kinds and filters whether their order can change the result.

A footprint has the columns by which an operation selects jobs, and those that it changes. The first
come from the `columns` of the filter's fields, the others from the kind's `changes`. Each tag
counts as a column of its own.

Workers go on meanwhile, and a job that has run is lost to every repair. So a change that can let
jobs start sooner must not pass an operation that selects them, and a stop should pass if it can.
"""

from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, Final, NamedTuple, Self

from awa.batch.kinds import Kind
from awa.batch.kinds.add_tags import AddTags
from awa.batch.kinds.changes import DEAD_LETTER, GONE
from awa.batch.kinds.edit_args import EditArgs
from awa.batch.kinds.remove_tags import RemoveTags
from awa.batch.kinds.reschedule import Reschedule
from awa.batch.request.plan import ParsedOperation
from awa.core.query.fields import FIELDS
from awa.core.query.filter import JobFilter
from awa.core.query.paths import METADATA_FIELDS, NESTED, each_path
from awa.core.states import TERMINAL_STATES, WAITING_STATES, JobState

Values = frozenset[Hashable]

# The filter fields that list the values of a column. Kinds name the new value like the column.
LISTING_FIELDS: Final = {
    "id": ("ids",),
    "kind": ("kind", "kinds"),
    "queue": ("queue", "queues"),
    "priority": ("priority",),
    "state": ("state", "states"),
}
TAG_FIELDS: Final = ("tag", "tags_any", "tags_all", "tags_none")
ANY_TAG: Final = "tag:*"
# Of two changes to these columns, the second doesn't replace the first.
NOT_OVERWRITTEN: Final = frozenset({"state", "finalized_at", "errors", "tags"})
# These decide when a job starts. Its arguments and tags only decide whether a rule holds it.
START_COLUMNS: Final = frozenset({"state", "kind", "queue", "priority", "concurrency_key"})
HELD_COLUMNS: Final = START_COLUMNS | {"args", "tags"}
UNENDED_STATES: Final = frozenset(JobState) - TERMINAL_STATES


class Term(NamedTuple):
    """One condition of a filter: a field, with its value or one item of it."""

    name: str
    value: Any


@dataclass(frozen=True, slots=True)
class Footprint:
    """What an operation selects by, and what it changes."""

    conditions: Mapping[str, Any] = field(default_factory=dict)
    """The fields of the filter, without the states."""
    wants: Mapping[str, Values] = field(default_factory=dict)
    """A selected job has one of these values in each column."""
    reads: frozenset[str] | None = None
    """The columns that decide in other ways. None: any."""
    writes: Mapping[str, Values | None] = field(default_factory=dict)
    """The new values of each column. None: unknown."""
    postpones: bool = False
    """True if it only makes every job due later."""
    due_at: datetime | None = None
    """If it only sets a due time: that time."""
    yields_to_cancel: bool = False
    """True for a retry, and for the undo of a retry or a stop. A later cancellation wins."""
    is_confirmed: bool = False
    """True if a preview or an approval has determined its jobs."""
    holds_jobs: bool = False
    """True if it holds its jobs."""
    edited_paths: tuple[str, ...] | None = None
    """The arguments that it changes, if it writes that column. None: any."""
    needed_tag: Term | None = None
    """If it adds or removes a single tag: the condition of the jobs that this changes."""

    @classmethod
    def of(cls, parsed: ParsedOperation) -> Self:
        """Return the footprint of an operation other than an undo."""
        filter_fields = parsed.filter.given()
        spec = parsed.spec
        wants = {
            column: frozenset.intersection(*listed)
            for column, names in LISTING_FIELDS.items()
            if (listed := [_values(filter_fields[name]) for name in names if name in filter_fields])
        }
        wants["state"] = _states(spec, wants.get("state"))
        # A job has one value at a path, and no operation edits it. So each path acts as a column.
        for name, source in METADATA_FIELDS.items():
            for at_path in each_path(filter_fields.get(name)):
                # A search for a nested value must not be compared with one for a hidden key.
                path = at_path["path"] + (f".{NESTED}" if NESTED in at_path else "")
                wants[f"{source}:{path}"] = frozenset(at_path.listed)
        listing = {name for names in LISTING_FIELDS.values() for name in names}
        columns = (_columns(name, filter_fields[name]) for name in filter_fields.keys() - listing)
        # A kind that compares jobs with each other may read any column.
        reads = None if spec.jobs.comparison else frozenset({"id"}).union(*columns)
        conditions = {
            name: filter_fields[name] for name in filter_fields.keys() - LISTING_FIELDS["state"]
        }
        footprint = cls(
            conditions, wants, reads, _writes(spec), yields_to_cancel=spec.descendants == "revived"
        )
        if isinstance(spec, Reschedule):
            return replace(footprint, postpones=(spec.shift_seconds or 0) > 0, due_at=spec.run_at)
        if isinstance(spec, EditArgs):
            renames = spec.rename or {}
            paths = (*(spec.set or ()), *(spec.remove or ()), *renames, *renames.values())
            return replace(footprint, edited_paths=paths)
        if isinstance(spec, AddTags | RemoveTags) and len(spec.tags) == 1:
            name = "tags_none" if isinstance(spec, AddTags) else "tags_all"
            return replace(footprint, needed_tag=Term(name, spec.tags))
        return footprint

    @classmethod
    def unknown(cls) -> Self:
        """Return the footprint of an operation that may select and change anything."""
        return cls(writes=_any_writes())

    def undone(self) -> Self:
        """Return the footprint of the undo, which takes only jobs that haven't changed since."""
        wants = {name: values for name, values in {**self.wants, **self.writes}.items() if values}
        writes = {column: self.wants.get(column) for column in self.writes}
        if "id" in writes:  # the new jobs are cancelled
            writes = {"state": frozenset({JobState.CANCELLED}), "errors": None}
        elif states := writes.get("state"):
            writes["state"] = _with_waiting(states)
        if "state" in wants:
            wants["state"] = _with_waiting(wants["state"])
        conditions = self._conditions_without(frozenset(self.writes))
        for column, name in (("kind", "kinds"), ("queue", "queues")):
            conditions |= {name: list(wants[column])} if column in wants else {}
        yields_to_cancel = self.yields_to_cancel or self.stops_jobs
        return type(self)(conditions, wants, None, writes, yields_to_cancel=yields_to_cancel)

    @property
    def stops_jobs(self) -> bool:
        """True if no job runs after the change."""
        return _within(self.writes.get("state"), frozenset({JobState.CANCELLED, GONE}))

    @property
    def prevents_runs(self) -> bool:
        """True if it stops jobs that can start as long as it hasn't reached them."""
        return self.stops_jobs and bool(self.wants.get("state", WAITING_STATES) & WAITING_STATES)

    @property
    def revives_jobs(self) -> bool:
        """True if it can make ended jobs wait again, as a retry does."""
        return self.yields_to_cancel and not _within(self.wants.get("state"), UNENDED_STATES)

    @property
    def restarts_cancelled(self) -> bool:
        """True if it can make cancelled jobs wait again."""
        return self.revives_jobs and not self._may_refuse("state", _values(JobState.CANCELLED))

    def can_outrun(self, earlier: Footprint, *, with_holds: bool = False) -> bool:
        """Return whether this operation can let a job start that an earlier one selects.

        `with_holds`: a rule holds jobs, which an edit can release.
        """
        states = self.writes.get("state", self.wants.get("state"))
        if self.postpones or (states is not None and not states & WAITING_STATES):
            return False
        columns = HELD_COLUMNS if with_holds else START_COLUMNS
        return bool(columns & self.writes.keys()) and self._can_change_jobs_of(earlier)

    def can_disturb(self, earlier: Footprint) -> bool:
        """Return whether this operation can change what an earlier one selects, or make a change
        that the earlier one would overwrite. A stop that makes the earlier one needless doesn't.
        """
        if self._supersedes(earlier):
            return False
        meets = (
            self.sets_same_column(earlier) or self._admitting(earlier) or self.can_remove(earlier)
        )
        return bool(meets) and not self._is_apart(earlier)

    def must_follow(self, earlier: Footprint) -> bool:
        """Return whether this operation waits for an earlier one before it changes their jobs."""
        return self.can_disturb(earlier) or self.can_outrun(earlier)

    def overtakes(self, earlier: Footprint) -> bool:
        """Return whether this operation goes ahead of an earlier one with the same priority.

        Only a stop does. Other operations that needn't follow run beside the earlier one.
        """
        return self.stops_jobs and not self.must_follow(earlier)

    def sets_same_column(self, other: Footprint) -> bool:
        """Return whether the second change to a job replaces the first."""
        return bool((self.writes.keys() & other.writes.keys()) - NOT_OVERWRITTEN)

    def can_share_jobs(self, other: Footprint) -> bool:
        """Return whether a job can belong to both operations, before or after either."""
        return not self._is_apart(other)

    def can_stop(self, later: Footprint) -> bool:
        """Return whether this operation can stop a job that a later one selects."""
        return self.stops_jobs and not self._is_apart(later)

    def can_feed(self, later: Footprint) -> bool:
        """Return whether this operation can make jobs match a later one.

        Filters with different tags or arguments count as unrelated, although a job can have both.
        Otherwise, each retry of one customer's jobs would hold up the repairs of all others.
        """
        if "id" in self.writes and "id" in later.wants:
            return False  # nobody knows the ids of the new jobs yet
        own = self._labels()
        other = later._labels()
        is_unrelated = any(
            name.partition(":")[0] not in self.writes and not own[name] & other[name]
            for name in own.keys() & other.keys()
        )
        return bool(self._admitting(later)) and not is_unrelated and not self._is_apart(later)

    def affects(self, term: Term) -> bool:
        """Return whether the change alters a value that a term reads."""
        if term.name == "exclude":
            return any(self.affects(Term(*item)) for item in term.value[0].items())
        columns = _columns(*term) & self.writes.keys()
        path = _argument_of(term)
        if columns == {"args"} and path is not None and self.edited_paths is not None:
            return any(_is_nested(path, edited) for edited in self.edited_paths)
        return bool(columns)

    def can_falsify(self, term: Term) -> bool:
        """Return whether a job can stop matching a term because of the change."""
        return self.affects(term) and not _is_implied(term, self.writes)

    def requires(self, term: Term) -> bool:
        """Return whether the operation changes only jobs that match a term until then."""
        return term == self.needed_tag or _is_implied(term, self.wants)

    def filter_around(
        self, others: Iterable[Footprint], among: Footprint | None = None
    ) -> JobFilter:
        """Return a filter for the jobs that this operation selects before or after the others.

        With `among`, it may leave out the jobs whose state that operation doesn't change.
        """
        admitting = frozenset[str]().union(*(other._admitting(self) for other in others))
        if "id" in admitting:  # a copy doesn't have the past of its original
            admitting = admitting - {"id"} | {"errors", "metadata"}
        conditions = self._conditions_without(admitting)
        states = None if "state" in admitting else self.wants.get("state")
        if states is None and among is not None and "state" in among.wants:
            states = _with_waiting(among.wants["state"])
            if admitting == {"state"} and self._overrules(among):
                states -= self.wants["state"]  # it can select those jobs right now
        if states is not None:
            conditions["states"] = [
                JobState.FAILED if state == DEAD_LETTER else state for state in states
            ]
        return JobFilter.model_construct(_fields_set=set(conditions), **conditions)

    def _supersedes(self, earlier: Footprint) -> bool:
        """Return whether this operation stops their common jobs in either order."""
        if not self.stops_jobs or self.reads is None or "id" in earlier.writes:
            return False
        if self._overrules(earlier):
            return True
        states = earlier.wants.get("state")
        if states is None or not states & self.wants["state"]:
            return False  # the earlier one can only select what this one produces
        if earlier.stops_jobs:
            return earlier.reads is not None and earlier.writes["state"] == self.writes["state"]
        only_edits = "state" not in earlier.writes or (
            _within(earlier.writes["state"], WAITING_STATES) and states <= WAITING_STATES
        )
        return only_edits and not earlier.can_remove(self)

    def _overrules(self, earlier: Footprint) -> bool:
        """Return whether this is a cancellation that passes an earlier retry or undo.

        That operation may be meant to take jobs out of the cancellation's search. It then keeps its
        position, unless a preview has selected these jobs. A rescue into another queue or priority
        yields only if the cancellation also holds them, which says that none may start.
        """
        cancels = self.writes.get("state") == _values(JobState.CANCELLED) and self.reads is not None
        if not (cancels and earlier.yields_to_cancel):
            return False
        if not earlier.can_remove(self):
            return True
        return self.is_confirmed and (self.holds_jobs or not earlier._can_move_out_of(self))

    def _can_move_out_of(self, other: Footprint) -> bool:
        """Return whether a new queue or priority can take a job out of the other's selection."""
        return any(
            other._reads(column) or other._may_refuse(column, self.writes[column])
            for column in self.writes.keys() & {"queue", "priority"}
        )

    def _admitting(self, other: Footprint) -> frozenset[str]:
        """Return the changed columns that can bring a job into the other's selection."""
        for column, new in self.writes.items():
            if new is not None and column in other.wants and not new & other.wants[column]:
                return frozenset()
        return frozenset(
            column
            for column in self.writes
            if other._reads(column) or other._may_refuse(column, self.wants.get(column))
        )

    def can_remove(self, other: Footprint) -> bool:
        """Return whether the change can take a job out of the other's selection."""
        return self._can_change_jobs_of(other) and any(
            other._reads(column) or other._may_refuse(column, new)
            for column, new in self.writes.items()
        )

    def can_take_from(self, other: Footprint) -> bool:
        """Return whether a job can leave the other's selection by this change, and still start.

        A hold follows a search, so it doesn't cover such a job any longer.
        """
        if (states := self.writes.get("state")) is None:
            return self.can_remove(other)
        waiting = states & WAITING_STATES
        still_waiting = replace(self, writes={**self.writes, "state": waiting})
        return bool(waiting) and still_waiting.can_remove(other)

    def _can_change_jobs_of(self, other: Footprint) -> bool:
        shared = self.wants.keys() & other.wants.keys()
        return "id" not in self.writes and all(
            self.wants[column] & other.wants[column] for column in shared
        )

    def _is_apart(self, other: Footprint) -> bool:
        """Return whether a column proves that no job belongs to both, before or after."""
        for column in self.wants.keys() & other.wants.keys():
            new = [side.writes.get(column, frozenset()) for side in (self, other)]
            if new[0] is None or new[1] is None:
                continue
            if not (self.wants[column] | new[0]) & (other.wants[column] | new[1]):
                return True
        return False

    def _reads(self, column: str) -> bool:
        return self.reads is None or column in self.reads

    def _may_refuse(self, column: str, values: Values | None) -> bool:
        return column in self.wants and not _within(values, self.wants[column])

    def _conditions_without(self, columns: frozenset[str]) -> dict[str, Any]:
        conditions = self.conditions.items()
        return {name: value for name, value in conditions if not _columns(name, value) & columns}

    def _labels(self) -> dict[str, set[str]]:
        """Return the tags and the values of arguments that the filter asks for."""
        named = (self.conditions.get(name, []) for name in TAG_FIELDS if name != "tags_none")
        tags = {str(tag) for value in named for tag in _values(value)}
        args = self.conditions.get("args_contains")
        pairs = args.items() if isinstance(args, dict) else ()
        labels = {f"args:{key}": {str(v)} for key, v in pairs if isinstance(v, str | int)}
        return labels | ({"tags": tags} if tags else {})


def _values(value: Any) -> Values:
    return frozenset(value if isinstance(value, list) else [value])


def _within(values: Values | None, others: Values) -> bool:
    return values is not None and values <= others


def _is_implied(term: Term, values: Mapping[str, Values | None]) -> bool:
    """Return whether a term holds for every job that has one of these values in each column."""
    is_negated = term.name == "exclude"
    name, value = next(iter(term.value[0].items())) if is_negated else term
    for column, names in LISTING_FIELDS.items():
        if name in names and (possible := values.get(column)) is not None:
            return possible.isdisjoint(_values(value)) if is_negated else possible <= _values(value)
    return False


def _argument_of(term: Term) -> str | None:
    """Return the path of the only argument that a term reads, if it names one."""
    if term.name == "args_in":
        return str(term.value["path"])
    is_one_key = term.name == "args_contains" and isinstance(term.value, dict)
    return next(iter(term.value)) if is_one_key and len(term.value) == 1 else None


def _is_nested(path: str, other: str) -> bool:
    """Return whether two paths are the same, or one lies within the other."""
    return f"{path}.".startswith(f"{other}.") or f"{other}.".startswith(f"{path}.")


def _with_waiting(states: Values) -> Values:
    """Add the states between which a job moves by itself."""
    return states | WAITING_STATES if states & {*WAITING_STATES, JobState.RUNNING} else states


def _states(spec: Kind, listed: Values | None) -> Values:
    """Return the states of the selected jobs. A chunk also takes those that have become due."""
    states: set[Hashable] = set(spec.states)
    if listed is not None:
        states &= listed | {JobState.AVAILABLE} if listed & WAITING_STATES else listed
    if JobState.FAILED in states and spec.jobs.letters is not False:
        states.add(DEAD_LETTER)
    return frozenset(states - {JobState.FAILED} if spec.jobs.letters else states)


def _columns(name: str, value: Any) -> frozenset[str]:
    """Return the columns that a condition reads."""
    if name == "exclude":
        return frozenset().union(*(_columns(*item) for part in value for item in part.items()))
    if name in TAG_FIELDS:
        return frozenset({ANY_TAG, *(f"tag:{tag}" for tag in _values(value))})
    columns = FIELDS[name].columns
    return frozenset("state" if column == "finalized_at" else column for column in columns)


def _writes(spec: Kind) -> dict[str, Values | None]:
    if spec.changes is None:
        return _any_writes()
    writes: dict[str, Values | None] = dict.fromkeys(spec.changes.columns)
    for column in writes.keys() & LISTING_FIELDS.keys() & type(spec).model_fields.keys():
        if (value := getattr(spec, column)) is None:
            del writes[column]
        else:
            writes[column] = _values(value)
    if "tags" in writes:
        tags = getattr(spec, "tags", None)
        writes |= dict.fromkeys([f"tag:{tag}" for tag in tags] if tags else [ANY_TAG])
    return writes | {"state": spec.changes.states} if spec.changes.states else writes


def _any_writes() -> dict[str, Values | None]:
    columns = {column for name in FIELDS for column in _columns(name, [])}
    return dict.fromkeys((columns | {"tags", "max_attempts"}) - {"id"})
