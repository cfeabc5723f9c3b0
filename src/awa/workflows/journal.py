"""The journal of a workflow in memory, and how it is read."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Final, NamedTuple

from pydantic_core import from_json

from awa.core.db import run
from awa.core.db.arrays import int8_array
from awa.core.db.run import Connection
from awa.core.prepare import NewJob

# Appended to the key of an entry, for the entry that concludes it.
OUTCOME: Final = "!"
_NUMBER: Final = re.compile(r"\d+")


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
    signal_id: int | None = None  # of a new entry
    jobs: Sequence[NewJob] = ()  # the children of a new entry

    def child_ids(self) -> list[int]:
        """Return the ids of the children, in the order of their calls."""
        if self.child_count == 1 and self.children:  # each replay of a chain reads many of these
            return [int(self.children[2 : self.children.index(",")])]
        bounds = map(int, _NUMBER.findall(self.children or ""))
        return [job_id for first in bounds for job_id in range(first, next(bounds))]


class Signal(NamedTuple):
    """A signal that hasn't been received."""

    id: int
    name: str
    payload: str | bytes
    sent_at_s: float


@dataclass(slots=True)
class Journal:
    """All that has happened in a workflow. Steps and children are identified by their ids."""

    entries: dict[str, Entry] = field(default_factory=dict)
    open_steps: set[int] = field(default_factory=set)
    results: dict[int, str | bytes] = field(default_factory=dict)  # by child
    failures: dict[int, dict[int, dict[str, Any]]] = field(default_factory=dict)  # by step, child
    signals: list[Signal] = field(default_factory=list)  # in the order in which they were sent
    size: int = 0  # of all values, including results that weren't read


async def load_journals(
    conn: Connection, max_bytes: Mapping[int, int], now: datetime | None = None
) -> dict[int, Journal]:
    """Return the journals of workflows, which are given by their id and their limit of bytes."""
    journals = {workflow_id: Journal() for workflow_id in max_bytes}
    params = {
        "ids": int8_array(list(max_bytes)),
        "max_bytes": int8_array(list(max_bytes.values())),
        "now": now,
    }
    rows = await run.frequent_tuples(conn, "awa.load_journals", params)
    for workflow_id, kind, row_id, key, number, time_s, value, count, children in rows:
        journal = journals[workflow_id]
        if kind == "result":
            journal.results[number] = value or ""  # empty if it was erased
            journal.size += len(value or "")
        elif kind == "open":
            journal.open_steps.add(row_id)
        elif kind == "failure":
            journal.failures.setdefault(row_id, {})[number] = from_json(value)
        elif kind == "pending":
            journal.signals.append(Signal(row_id, key, value, time_s))
        elif kind == "too_large":
            journal.size += number
        else:
            journal.entries[key] = Entry(key, kind, number, value, time_s, count, children, row_id)
            journal.size += len(value or "")
    for journal in journals.values():
        journal.signals.sort()
    return journals
