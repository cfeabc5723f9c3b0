"""The marks in lists of jobs that say why a waiting job can't start, which its state doesn't."""

from collections.abc import Sequence
from typing import Final

from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection, Row
from awa.core.fleet.gather import gather
from awa.core.states import WAITING_STATES
from awa.toolkit.fleet import Target

# The label for each column of the statement.
_LABELS: Final = {
    "rule": "held by a rule",
    "operation": "held by an operation",
    "paused_queue": "queue paused",
    "concurrency_key": "waits for concurrency key",
}


async def of_jobs(conn: Connection, job_ids: list[int]) -> dict[int, list[str]]:
    """Return the reasons of each waiting job among these."""
    rows = await run.rows(conn, "jobs/wait_reasons", {"ids": job_ids}) if job_ids else []
    return {row["id"]: [label for name, label in _LABELS.items() if row[name]] for row in rows}


async def add(target: Target, jobs: Sequence[Row]) -> None:
    """Add `wait_reasons` to the waiting jobs among these rows of `awa.jobs`. Raises TooSlow."""
    waiting = [job for job in jobs if job["state"] in WAITING_STATES]

    async def add_in(database: str, conn: Connection) -> None:
        by_id = {job["id"]: job for job in waiting if job.get("database", database) == database}
        async with bounded(conn, "finding out why these jobs wait", "try again in a moment"):
            for job_id, reasons in (await of_jobs(conn, list(by_id))).items():
                by_id[job_id]["wait_reasons"] = reasons

    if waiting:
        (await gather(target, add_in)).check()
