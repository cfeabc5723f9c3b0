"""Record statistics every few seconds: totals, and rates by queue and kind.

An index by time would slow down every job. Instead, the leader reads what is new: claims by their
runtime, and ends from the last pages of their tables. Totals are complete. Kinds and times come
from a sample and are scaled. New jobs count when their transaction commits. A claim or an end that
becomes visible more than `LAG_S` after it happened is missing, so the figures are approximate.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Final

from psycopg.types.json import Jsonb

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.engine.maintaining.leases import ONCE, MaintenanceTask
from awa.core.engine.observing import statistics

INTERVAL_S: Final = 10.0
# So that the console has figures within ten seconds of the first job.
FIRST_INTERVAL_S: Final = 5.0
LAG_S: Final = 2.0
KEEP_S: Final = 65 * 60
# After a longer time without a leader, only the totals are updated. An average over an
# hour would be misleading.
GAP_MAX_S: Final = 300.0
# Pages that are read again, and the maximum after a long pause.
OVERLAP_BLOCKS: Final = 64
BLOCKS_MAX: Final = 65_536
SAMPLE_CLAIMS: Final = 300
# The first run finds everything that ever happened.
FIRST_SAMPLE_CLAIMS: Final = 3_000
SAMPLE_JOBS: Final = 10
# Jobs committed late are found in one range of this many transaction ids. Older transactions are
# looked up one by one.
RECENT_TRANSACTIONS: Final = 1_000
# Queues and kinds with statistics of their own. The others share a row without a name.
NAMES_MAX: Final = 100
CLOCK_STEP_MIN: Final = timedelta(minutes=1)

_COLUMNS: Final = {
    "completed": "completed",
    "recorded": "completed",
    "failed": "failed",
    "retried": "retried",
    "cancelled": "cancelled",
}


async def run_once(conn: Connection, now: datetime | None = None) -> int:
    """Record what happened since the last run. Returns how many attempts ended."""
    state = await run.row(conn, "observing/activity_begin", {"lag_s": LAG_S, "now": now})
    assert state is not None
    until = state["until"]
    if state["since"] is not None and state["since"] - until > CLOCK_STEP_MIN:
        state["since"] = until - timedelta(seconds=INTERVAL_S)  # the clock was set back
    since = state["since"]
    if since is not None and until <= since:
        return 0
    notes = IntervalActivity()
    totals = _Totals()
    await _forget_emptied(conn, state)
    for slot, length in enumerate(state["lengths"]):
        if length:
            rows = await _ended(conn, slot, length, state)
            totals.add(slot, rows)
            notes.ended(rows)
    answered = await run.rows(conn, "observing/activity_answered", {"since": since, "until": until})
    for row in answered:
        totals.add(row["slot"], [row])
    notes.answered(answered)
    if totals.rows:
        await run.rows(conn, "observing/activity_totals", {"totals": Jsonb(totals.json())})
    if since is None:  # Jobs may have run before the first leader. Their arrivals are unknown.
        state |= {"since": (since := state["began"]), "last_position": state["position"]}
    seconds = 0.0 if since is None else (until - since).total_seconds()
    if 0 < seconds <= GAP_MAX_S:
        await _note(conn, notes, state, seconds)
    end = {"last_position": state["position"], "blocks": state["lengths"], "keep_s": KEEP_S}
    await run.rows(conn, "observing/activity_end", {"until": until, "seen": state["seen"], **end})
    return notes.all.ended


TASK: Final = MaintenanceTask(
    "activity", INTERVAL_S, ONCE, run_once, first_interval_s=FIRST_INTERVAL_S
)


async def _forget_emptied(conn: Connection, state: Row) -> None:
    before = state["blocks"]
    emptied = [
        slot
        for slot, length in enumerate(state["lengths"])
        if slot < len(before) and length < before[slot]
    ]
    for slot in emptied:
        before[slot] = 0
    if emptied:
        await run.rows(conn, "observing/activity_forget_slots", {"slots": emptied})


async def _ended(conn: Connection, slot: int, length: int, state: Row) -> list[Row]:
    before = state["blocks"][slot] if slot < len(state["blocks"]) else 0
    first = max(0, before - OVERLAP_BLOCKS, length - BLOCKS_MAX)
    params = {
        "slot": slot,
        "from": f"({first},0)",
        "since": state["since"],
        "until": state["until"],
        "closures_max": SAMPLE_CLAIMS if state["since"] else FIRST_SAMPLE_CLAIMS,
        "jobs_max": SAMPLE_JOBS,
    }
    return scaled(await run.rows(conn, "awa.activity_ended", params))


async def _note(conn: Connection, notes: IntervalActivity, state: Row, seconds: float) -> None:
    interval = {"since": state["since"], "until": state["until"]}
    sample = {"claims_max": SAMPLE_CLAIMS, "jobs_max": SAMPLE_JOBS}
    started = await run.rows(conn, "awa.activity_started", {**interval, **sample})
    notes.started(scaled(started))
    positions = {"after_position": state["last_position"], "upto_position": state["position"]}
    late = {"seen": state["last_seen"], "recent": RECENT_TRANSACTIONS}
    arrived = await run.rows(conn, "observing/activity_arrived", {**positions, **late})
    notes.arrived(arrived)
    if arrived:  # these may include jobs that were committed after the run began
        state["seen"] = arrived[0]["seen"]
    params = {"at": state["until"], "seconds": seconds, "notes": Jsonb(notes.json())}
    await run.rows(conn, "observing/activity_note", params)


def scaled(rows: list[Row]) -> list[Row]:
    """Scale the weights of sampled rows so that they add up to the totals of their queue and
    outcome.
    """
    totals: dict[tuple[str, str | None], float] = defaultdict(float)
    sampled: dict[tuple[str, str | None], float] = defaultdict(float)
    for row in rows:
        key = row["queue"], row.get("outcome")
        if row["kind"] is None:
            totals[key] += row["jobs"]
        else:
            sampled[key] += row["weight"]
    for row in rows:
        if row["kind"] is not None:
            key = row["queue"], row.get("outcome")
            row["weight"] *= totals[key] / sampled[key]
    return rows


@dataclass(slots=True)
class ActivityRow:
    """The statistics of one name."""

    arrived: float = 0
    started: float = 0
    outcomes: dict[str, float] = field(default_factory=lambda: defaultdict(float))
    pickup: list[float] = field(default_factory=lambda: [0.0] * statistics.BUCKETS)
    run: list[float] = field(default_factory=lambda: [0.0] * statistics.BUCKETS)
    run_ms: float = 0

    @property
    def ended(self) -> int:
        """The number of ended attempts."""
        return round(sum(self.outcomes.values()))

    @property
    def weight(self) -> float:
        """Decides which names get statistics of their own."""
        return self.arrived + self.started + self.ended

    def add(self, other: ActivityRow) -> None:
        """Add other statistics to these."""
        self.arrived += other.arrived
        self.started += other.started
        for outcome, jobs in other.outcomes.items():
            self.outcomes[outcome] += jobs
        self.pickup = [a + b for a, b in zip(self.pickup, other.pickup, strict=True)]
        self.run = [a + b for a, b in zip(self.run, other.run, strict=True)]
        self.run_ms += other.run_ms

    def json(self, scope: str, name: str) -> dict[str, Any]:
        """Return the columns of awa.activity."""
        columns: dict[str, float] = defaultdict(float)
        for outcome, jobs in self.outcomes.items():
            columns[_COLUMNS.get(outcome, "other")] += jobs
        names = ("completed", "failed", "retried", "cancelled", "other")
        return {
            "scope": scope,
            "name": name,
            "arrived": round(self.arrived),
            "started": round(self.started),
            **{column: round(columns[column]) for column in names},
            "pickup": [round(jobs) for jobs in self.pickup],
            "run": [round(jobs) for jobs in self.run],
            "run_ms": self.run_ms,
        }


class IntervalActivity:
    """The statistics of one interval."""

    def __init__(self) -> None:
        self.all = ActivityRow()
        self.queues: dict[str, ActivityRow] = defaultdict(ActivityRow)
        self.kinds: dict[str, ActivityRow] = defaultdict(ActivityRow)

    def ended(self, rows: Iterable[Row]) -> None:
        """Add ended attempts."""
        for row in rows:
            if row["kind"] is None:
                for note in (self.all, self.queues[row["queue"]]):
                    note.outcomes[row["outcome"]] += row["jobs"]
                continue
            bucket = statistics.bucket_of(row["ms"])
            self.kinds[row["kind"]].outcomes[row["outcome"]] += row["weight"]
            for note in self._notes_of(row):
                note.run[bucket] += row["weight"]
                note.run_ms += max(0.0, row["ms"]) * row["weight"]

    def answered(self, rows: Iterable[Row]) -> None:
        """Add jobs that continued after a callback."""
        for row in rows:
            if row["kind"] is None:
                for note in (self.all, self.queues[row["queue"]]):
                    note.outcomes[row["outcome"]] += row["jobs"]
            else:
                self.kinds[row["kind"]].outcomes[row["outcome"]] += row["weight"]

    def started(self, rows: Iterable[Row]) -> None:
        """Add claimed jobs."""
        for row in rows:
            if row["kind"] is None:
                for note in (self.all, self.queues[row["queue"]]):
                    note.started += row["jobs"]
                continue
            bucket = statistics.bucket_of(row["ms"])
            self.kinds[row["kind"]].started += row["weight"]
            for note in self._notes_of(row):
                note.pickup[bucket] += row["weight"]

    def arrived(self, rows: Iterable[Row]) -> None:
        """Add jobs that entered lanes."""
        for row in rows:
            for note in (self.all, self.queues[row["queue"]]):
                note.arrived += row["jobs"]

    def json(self) -> list[dict[str, Any]]:
        """Return the rows of awa.activity."""
        rows = [self.all.json("all", "")]
        for scope, named in (("queue", self.queues), ("kind", self.kinds)):
            rows += [note.json(scope, name) for name, note in _busiest(named)]
        return rows

    def _notes_of(self, row: Row) -> Sequence[ActivityRow]:
        return self.all, self.queues[row["queue"]], self.kinds[row["kind"]]


def _busiest(named: dict[str, ActivityRow]) -> list[tuple[str, ActivityRow]]:
    ordered = sorted(named.items(), key=lambda item: (-item[1].weight, item[0]))
    kept = ordered[:NAMES_MAX]
    rest = ordered[NAMES_MAX:]
    if rest:
        others = ActivityRow()
        for _, note in rest:
            others.add(note)
        kept.append(("", others))
    return kept


class _Totals:
    """The changes of awa.activity_totals."""

    def __init__(self) -> None:
        self.rows: dict[tuple[int, str, str, str], float] = defaultdict(float)

    def add(self, slot: int, rows: Iterable[Row]) -> None:
        """Add the ended attempts of a slot."""
        for row in rows:
            if row["kind"] is None:
                self.rows[slot, "queue", row["queue"], row["outcome"]] += row["jobs"]
            else:
                self.rows[slot, "kind", row["kind"], row["outcome"]] += row["weight"]

    def json(self) -> list[dict[str, Any]]:
        """Return the rows of awa.activity_totals."""
        return [
            {"slot": slot, "scope": scope, "name": name, "outcome": outcome, "jobs": round(jobs)}
            for (slot, scope, name, outcome), jobs in self.rows.items()
        ]
