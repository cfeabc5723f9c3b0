"""Refuse an edit whose default hold would change the order of an ordering key.

A worker parks each held job that it meets, and starts the jobs behind it.
"""

from typing import Final

from awa.batch.kinds.effects import Effect
from awa.batch.request import prefetched
from awa.batch.request.candidates import Candidates
from awa.batch.request.plan import ParsedOperation
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import ValidationError, invalid_field
from awa.core.query.filter import is_by_id
from awa.core.warning_codes import Code, Coded

SEARCH_MAX_MS: Final = 60_000


async def check(conn: Connection, operation: ParsedOperation, jobs: Candidates) -> None:
    """Raise `ValidationError` if the default hold of an edit would let jobs overtake its own."""
    if job := await first_overtakable(conn, operation, jobs):
        raise _refusal(job)


async def first_overtakable(
    conn: Connection, operation: ParsedOperation, jobs: Candidates
) -> Row | None:
    """Return a job that others of its ordering key could overtake during an edit's default hold."""
    if not (operation.spec.holds_by_default and Effect.EDITS in operation.spec.effect):
        return None
    async with jobs.reading(conn, SEARCH_MAX_MS, is_probe=True):
        await run.row(conn, "run/by_any_plan")
        jobs = await jobs.narrowed(conn)
        by_id = is_by_id(operation.filter)
        for held in filter(None, [jobs, prefetched.candidates(operation, jobs)]):
            if rows := await held.read(conn, "request/first_ordered_job", is_by_id=by_id):
                return rows[0]
    return None


def warning(job: Row) -> Coded:
    """Return the announcement of the refusal, for a preview."""
    return Coded(
        Code.FINDING,
        f"Job {job['id']} has an ordering key, and later jobs of that key could overtake it while "
        "the edit holds it. So the edit is refused, unless you turn its hold off or ask for it, or "
        "pause the queue until it has ended:",
        command=_pause(job),
    )


def _pause(job: Row) -> Command:
    return Command.of("queue", "pause").plus_name(job["queue"])


def _refusal(job: Row) -> ValidationError:
    return invalid_field(
        "hold_jobs",
        f"job {job['id']} has an ordering key, and later jobs of that key could overtake it while "
        "the edit holds it",
        hint=f"pause its queue until the edit has ended: {_pause(job)}; or turn the hold off "
        "(--no-hold-jobs, hold_jobs=False), which lets jobs start unchanged; or ask for it "
        "(--hold-jobs, hold_jobs=True), which gives up their order",
    )
