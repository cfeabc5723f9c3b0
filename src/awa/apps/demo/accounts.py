"""Compare the database's record of each demo job with the handlers' own records."""

import os
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, TypeAlias

from awa.core.units.formatting import quantity

# Handlers write one line per finished job to a file of their worker. If a worker dies between this
# line and the completion, the line appears twice, because delivery is at-least-once.
HANDLED: Final = "handled"
REFUSED: Final = "refused"


class Ledger:
    """The file of one worker process."""

    def __init__(self, folder: Path) -> None:
        path = folder / f"worker-{os.getpid()}.tsv"
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)

    def write(self, job_id: int, ending: str) -> None:
        """Record a job after its work, before the database is informed."""
        os.write(self._file, f"{job_id}\t{ending}\n".encode())


@dataclass(frozen=True, slots=True)
class Account:
    """The records of the workers, with each job counted once."""

    handled: int = 0
    handled_again: int = 0
    refused: int = 0


def fold(folder: Path) -> Account:
    """Add up the files of all workers."""
    lines = Counter(line for path in folder.glob("*.tsv") for line in path.read_text().splitlines())
    handled = [times for line, times in lines.items() if line.endswith(HANDLED)]
    return Account(len(handled), sum(handled) - len(handled), len(lines) - len(handled))


Row: TypeAlias = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class DemoTotals:
    """All data at the end of the demo."""

    enqueued: int
    forged: int
    held_when_killed: int
    totals: Row
    """Counted from the jobs."""
    endings: Mapping[str, int]
    """Ended attempts by outcome, from the closures."""
    move: Row
    undo: Row
    ledger: Account

    @property
    def rescued(self) -> int:
        return int(self.totals["rescued"])

    @property
    def retried(self) -> int:
        """Retried attempts, except rescued attempts, which the rescue closes as snoozed."""
        return self.endings.get("retried", 0) + self.endings.get("snoozed", 0) - self.rescued


def figures(final: DemoTotals) -> list[tuple[str, int, str]]:
    """Return the name, number and meaning of each figure, for --json."""
    return [
        ("enqueued", final.enqueued, "real webhook deliveries"),
        ("completed", final.totals["completed"], "with a valid signature"),
        ("retried", final.retried, "attempts that failed on purpose and were retried"),
        ("failed", final.totals["failed"], "forged signatures, failed permanently"),
        ("moved", final.move["processed"], "to another queue, while workers ran"),
        ("skipped by the move", final.move["skipped"], "claimed first"),
        ("errored in the move", final.move["errored"], ""),
        ("restored", final.undo["processed"], "by the undo"),
        ("rescued", final.rescued, "attempts of the killed worker"),
        ("ran twice", final.ledger.handled_again, "killed before the result was stored"),
    ]


def checks(final: DemoTotals) -> list[tuple[str, bool]]:
    """Return the final checks, which hold for every run."""
    totals = final.totals
    endings = final.endings
    ledger = final.ledger
    completed = totals["completed"]
    failed = totals["failed"]
    ended = endings.get("completed", 0) + endings.get("recorded", 0)
    moved = final.move["processed"]
    restored = final.undo["processed"]
    attempts = totals["attempts"]
    twice = ledger.handled_again
    stayed = totals["in_slow_queue"]
    held = final.held_when_killed
    return [
        (
            (
                f"{final.enqueued:,} jobs: {completed:,} completed, {failed:,} failed (forged), "
                "none lost"
            ),
            completed + failed == final.enqueued == totals["jobs"] and not totals["elsewhere"],
        ),
        (
            (
                f"{attempts:,} attempts: one per job, {final.retried:,} after errors, "
                f"{final.rescued:,} after the crash"
            ),
            ended + failed + final.retried + final.rescued == attempts and ended == completed,
        ),
        (
            f"{moved:,} moved jobs: {restored:,} moved back, {stayed:,} ran in the slow queue",
            moved == restored + stayed and _adds_up(final.move) and _adds_up(final.undo),
        ),
        # More if the machine was so slow that a running worker was declared dead.
        (f"the killed worker's {quantity(held)} ran again", final.rescued >= held),
        (
            f"the handlers' own logs agree: {ledger.handled:,} completed, {twice:,} of them twice",
            ledger.handled == completed and ledger.refused == failed == final.forged,
        ),
    ]


def _adds_up(row: Row) -> bool:
    """Return whether an operation accounts for each job, with a reason for each skipped one."""
    by_reason = sum(((row["totals"] or {}).get("skipped") or {}).values())
    accounted = row["processed"] + row["skipped"] + row["errored"]
    return bool(accounted == row["total_matched"] and by_reason == row["skipped"])
