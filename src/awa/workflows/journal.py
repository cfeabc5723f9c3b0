"""The journal of a workflow in memory, and how it is read."""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from itertools import repeat
from typing import Any, Final, NamedTuple, TypedDict

import orjson
from pydantic_core import from_json, to_json

from awa.core.db import run
from awa.core.db.arrays import int8_array
from awa.core.db.run import Connection
from awa.core.json import dumps
from awa.core.tasks.prepare import NewJob

# Appended to the key of an entry, for the entry that concludes it.
OUTCOME: Final = "!"
# The values of `Entry.function` for Awa's built-in calls.
FIRST: Final = "awa.first"
ON_CANCEL: Final = "awa.on_cancel"
PATCHED: Final = "awa.patched"
RECEIVE: Final = "awa.receive"
RUNS_STEPS: Final = "awa.step"  # see `attempt._announce_steps`
MARKERS: Final = (FIRST, ON_CANCEL, PATCHED, RECEIVE)
RENAMES_MAX_ROWS: Final = 200  # each load reads the latest ones
_NUMBER: Final = re.compile(r"\d+")
_ROUND: Final = re.compile(r"#\d+!")
# In journals from Python 3.11, the name of a lambda includes the comprehensions around it.
_COMPREHENSION: Final = re.compile(r"<(list|set|dict)comp>\.")


class Window(NamedTuple):
    """The part that an entry has in a `gather` with a limit; see `sql/windows.sql`."""

    key: str  # of the gather's first call
    places: int
    ranks: list[int]  # the position of each of the entry's children among the calls


@dataclass(slots=True)
class Entry:
    """A row of `awa.workflow_steps`, whose migration describes the types."""

    key: str
    type: str
    digest: int | None = None
    value: str | bytes | None = None
    wake_at_s: float | None = None
    child_count: int | None = None
    children: str | None = None  # the text of a multirange
    id: int = 0  # until it is recorded
    function: str | None = None  # see `identity`; None in the entries of older releases
    classes: str | None = None  # see `exact`
    compensates: bool = False
    # A JSON object. A step has the `details` of its value, the `changes` of its arguments, its
    # `followers`, a digest of what it `held`, and the `lambdas` around it. Named children have
    # `digests`, a patch has a `branch`, and an entry that gives up children may have `goes_on`.
    notes: str | None = None
    is_kept: bool = False  # it may have been recorded, or its step has run
    signal_id: int | None = None  # of a new entry
    jobs: Sequence[NewJob] = ()  # the children of a new entry
    window: Window | None = None  # of a new entry
    branch: str = ""  # of a new entry; see `Branch.position`

    def noted(self, name: str) -> Any:
        """Return one of its notes, or None."""
        return None if self.notes is None else json.loads(self.notes).get(name)

    @property
    def is_round(self) -> bool:
        """True if its value lists events in the order in which the workflow saw them."""
        return self.type == "handled" and _ROUND.fullmatch(self.key) is not None

    @property
    def cancels_children(self) -> bool:
        """True if it gives up the children of another entry."""
        return self.type == "handled" and self.function == FIRST

    @property
    def waits_for_children(self) -> bool:
        """True if it gives up children, and the workflow waits until their handlers have ended."""
        return self.cancels_children and not self.noted("goes_on")

    @property
    def is_progress(self) -> bool:
        """True if recording it resets the workflow's attempt count."""
        return self.type not in ("handled", "rejected")

    def child_ids(self) -> list[int]:
        """Return the ids of the children, in the order of their calls."""
        # A multirange looks like "{[3,5),[8,9)}", and excludes each upper bound.
        if self.child_count == 1 and self.children:  # each replay of a chain reads many of these
            return [int(self.children[2 : self.children.index(",")])]
        bounds = map(int, _NUMBER.findall(self.children or ""))
        return [job_id for first in bounds for job_id in range(first, next(bounds))]


def children_in_order(entries: Sequence[Entry]) -> list[tuple[int, NewJob]]:
    """Return each new child with the index of its entry. Those of a window are in call order."""
    children: list[tuple[int, NewJob]] = []
    windows: dict[str, list[tuple[int, int, NewJob]]] = {}
    for index, entry in enumerate(entries):
        if entry.window is None:
            children += [(index, job) for job in entry.jobs]
        else:
            ranked = zip(entry.window.ranks, repeat(index), entry.jobs, strict=False)
            windows.setdefault(entry.window.key, []).extend(ranked)
    for window in windows.values():
        children += [(index, job) for _, index, job in sorted(window)]
    return children


def as_notes(**notes: object) -> str | None:
    """Return the non-empty notes as JSON. It is ASCII, so any database encoding can store it."""
    nonempty = {name: note for name, note in notes.items() if note}
    return json.dumps(nonempty, separators=(",", ":")) if nonempty else None


def write_job(job: NewJob) -> bytes:
    """Return a job that is enqueued later as JSON."""
    return dumps({"args": orjson.Fragment(job.args_json), "options": job.options})


def read_job(text: str | bytes) -> NewJob:
    """Return the job of `write_job`."""
    stored = from_json(text)
    options = stored["options"]
    if options.get("run_at"):
        options["run_at"] = datetime.fromisoformat(options["run_at"])
    return NewJob(to_json(stored["args"]), options)


class Signal(NamedTuple):
    """A signal that hasn't been received."""

    id: int
    name: str
    payload: str | bytes
    sent_at_s: float
    classes: str | None = None
    was_skipped: bool = False


class Rename(NamedTuple):
    """An operator's rename of an argument of a kind or, without a path, of the kind itself."""

    at_s: float
    kind: str
    path: str
    new_name: str


class ChildError(TypedDict, total=False):
    """The state and the last error of a child that hasn't completed."""

    state: str
    kind: str | None
    error: str | None


@dataclass(slots=True)
class Journal:
    """All that has happened in a workflow. Steps and children are identified by their ids."""

    entries: dict[str, Entry] = field(default_factory=dict)
    open_steps: set[int] = field(default_factory=set)
    stopping_steps: set[int] = field(default_factory=set)  # given up, but their children may run
    results: dict[int, str | bytes] = field(default_factory=dict)  # by child
    classes: dict[int, str] = field(default_factory=dict)  # by child; see `exact`
    details: dict[int, Any] = field(default_factory=dict)  # by child; see `arguments.details`
    failures: dict[int, dict[int, ChildError]] = field(default_factory=dict)  # by step, child
    signals: list[Signal] = field(default_factory=list)  # in the order in which they were sent
    size: int = 0  # of all values, including results that weren't read
    renames: Sequence[Rename] = ()  # of all kinds, oldest first
    rounds: int = 0
    order: list[str] = field(default_factory=list)  # the events of all rounds

    def add(self, entry: Entry) -> None:
        """Add a recorded entry. Rounds have to come in order."""
        if entry.is_round:
            self.rounds = int(entry.key[1:-1])  # such as "#3!"
            self.order += from_json(entry.value or "[]")
        else:
            self.entries[entry.key] = entry
            self.size += len(entry.value or "")

    def has(self, key: str) -> bool:
        """Return whether it has the entry or the round with this key."""
        if key in self.entries:
            return True
        return _ROUND.fullmatch(key) is not None and int(key[1:-1]) <= self.rounds

    def add_result(
        self, job_id: int, value: str | None, classes: str | None, notes: str | None
    ) -> None:
        """Add the result of a child."""
        self.results[job_id] = value or ""  # empty if it was erased
        self.size += len(value or "")
        if classes is not None:
            self.classes[job_id] = classes
        if notes is not None:
            self.details[job_id] = json.loads(notes)["details"]

    def forget_unawaited(self) -> None:
        """Stop waiting for the children that a race with `wait=False` has given up."""
        if not self.stopping_steps:
            return
        for key, entry in self.entries.items():
            if entry.cancels_children and not entry.waits_for_children:
                self.stopping_steps.discard(self.entries[key.rpartition(OUTCOME)[0]].id)

    def refresh(self, loaded: Journal) -> None:
        """Merge in external changes. The workflow's own entries must already be recorded."""
        self.open_steps = loaded.open_steps
        self.failures = loaded.failures
        self.results = loaded.results
        self.classes = loaded.classes
        self.signals = loaded.signals
        self.details = loaded.details
        self.size = max(self.size, loaded.size)
        for key, recorded in loaded.entries.items():
            if recorded.type == "children" and (entry := self.entries.get(key)) is not None:
                entry.id = recorded.id
                entry.children = recorded.children


async def load_journals(
    conn: Connection, max_bytes: Mapping[int, int], now: datetime | None = None
) -> dict[int, Journal]:
    """Load the journals of workflows. `max_bytes` maps each workflow's id to its size limit."""
    journals = {workflow_id: Journal() for workflow_id in max_bytes}
    params = {
        "ids": int8_array(list(max_bytes)),
        "max_bytes": int8_array(list(max_bytes.values())),
        "now": now,
        "max_renames": RENAMES_MAX_ROWS,
    }
    rounds: list[tuple[Journal, Entry]] = []
    rows = await run.frequent_tuples(conn, "awa.journal_rows", params)
    renames = sorted(Rename(row[5], row[9], row[3], row[6]) for row in rows if row[0] is None)
    for row in (row for row in rows if row[0] is not None):
        # The columns are those of an entry. Other kinds of rows reuse them; see awa.journal_rows.
        workflow_id, kind, row_id, key, number, time_s, value, count, children = row[:9]
        journal = journals[workflow_id]
        function, classes, compensates, notes = row[9:13]
        if kind == "result":
            journal.add_result(number, value, classes, notes)
        elif kind == "open":
            journal.open_steps.add(row_id)
        elif kind == "stopping":
            journal.stopping_steps.add(row_id)
        elif kind == "failure":
            journal.failures.setdefault(row_id, {})[number] = from_json(value)
        elif kind == "pending":
            signal = Signal(row_id, key, value, time_s, classes, was_skipped=compensates)
            journal.signals.append(signal)
        elif kind == "too_large":
            journal.size += number
        else:
            entry = Entry(
                key,
                kind,
                number,
                value,
                time_s,
                count,
                children,
                row_id,
                function and _COMPREHENSION.sub("", function),
                classes,
                compensates,
                notes,
            )
            if kind == "handled" and entry.is_round:
                rounds.append((journal, entry))
            else:
                journal.entries[key] = entry
                journal.size += len(value or "") + len(entry.notes or "")
    for journal, entry in sorted(rounds, key=lambda pair: pair[1].id):
        journal.add(entry)
    for journal in journals.values():
        journal.renames = renames
        journal.signals.sort()
        journal.forget_unawaited()
    return journals
