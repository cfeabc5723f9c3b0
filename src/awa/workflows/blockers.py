"""Name the descendants that a workflow really waits for."""

from collections.abc import Mapping
from typing import Annotated, Any, Final, TypedDict

from awa.core.db import run
from awa.core.db.run import Connection

EXAMINED_MAX_STEPS: Final = 1_000
_REASONS: Final = {
    "held": "is held by a rule or an operation",
    "no_worker": "waits in the queue {queue} for a worker that can run it",
    "paused": "is in the paused queue {queue}",
    "failing": "has failed, and waits for its next attempt",
    "failed": "has failed or was cancelled",
    "signal": "waits for a signal",
    "callback": "waits for a callback",
}


class Blocker(TypedDict):
    """A descendant that keeps a workflow waiting."""

    job_id: int
    kind: str
    queue: str
    reason: Annotated[str, "held, no_worker, paused, failing, failed, signal or callback"]
    description: str


def blocker(row: Mapping[str, Any]) -> Blocker:
    """Describe a row of `awa.blocking_jobs`."""
    reason = _REASONS[row["reason"]].format(queue=row["queue"])
    return {
        "job_id": row["job_id"],
        "kind": row["kind"],
        "queue": row["queue"],
        "reason": row["reason"],
        "description": f"Job {row['job_id']} ({row['kind']}) {reason}",
    }


class AwaitedSignal(TypedDict):
    """A workflow that holds a concurrency key while it waits for a signal."""

    job_id: int
    receiver_id: Annotated[int, "the workflow itself, or the descendant that needs the signal"]
    signals: list[str]
    description: str


def awaited_signal(row: Mapping[str, Any]) -> AwaitedSignal:
    """Describe a row of `awa.signals_holding_key`."""
    receiver = "it" if row["receiver_id"] == row["job_id"] else f"job {row['receiver_id']} below it"
    return {
        "job_id": row["job_id"],
        "receiver_id": row["receiver_id"],
        "signals": row["signals"],
        "description": f"The workflow {row['job_id']} ({row['kind']}) keeps the key while "
        f"{receiver} waits for the signal {' or '.join(row['signals'])}.",
    }


async def blockers_of(conn: Connection, job_id: int) -> list[Blocker]:
    """Return one descendant for each reason, the most pressing first."""
    params = {"workflow": job_id, "max_steps": EXAMINED_MAX_STEPS}
    return [blocker(row) for row in await run.rows(conn, "awa.blocking_jobs", params)]
