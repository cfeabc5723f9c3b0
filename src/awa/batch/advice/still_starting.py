"""Warn that workers keep starting the jobs that an operation is to stop, postpone or repair.

If other jobs wait behind them, one warning says both, also for a move.
"""

from collections.abc import Collection, Sequence
from functools import partial
from typing import Final

from psycopg import sql

from awa.batch import holds
from awa.batch.advice.part import Advice
from awa.batch.consequences.change import Change
from awa.batch.rows import Preview
from awa.batch.selecting.candidates import Candidates
from awa.batch.selecting.time_limits import rows_if_quick
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.query.ties import TIES
from awa.core.states import JobState
from awa.core.warning_codes import Code, Coded, code_of, without

FACT: Final = "Workers keep starting these jobs until the operation reaches them."
BY_OPTION: Final = f"submit it with {holds.OPTION} (hold_jobs in Python and HTTP)"
BY_CHECKBOX: Final = "check the box “Keep the jobs from starting” below"
_REASONS_TO_HOLD: Final = {
    Code.ADVISES_HOLD: f"{FACT} To prevent that",
    Code.JOBS_BEHIND: f"{FACT} To prevent that, and let the jobs behind them start at once",
}


def _advice(code: Code, remedy: str) -> Coded:
    return Coded(code, f"{_REASONS_TO_HOLD[code]}, {remedy}.")


ADVISES_HOLD: Final = _advice(Code.ADVISES_HOLD, BY_OPTION)
JOBS_BEHIND: Final = _advice(Code.JOBS_BEHIND, BY_OPTION)
ADVISES_PAUSE: Final = Coded(
    Code.ADVISES_PAUSE, f"{FACT} It can't hold them, so pause their queues first if none may start."
)

# A job that starts before one of these values is corrected does the wrong work.
_REPAIRED_VALUES: Final = frozenset({"args", "kind", "concurrency_limit"})


async def warning(
    conn: Connection, change: Change, jobs: Candidates, groups: Sequence[Row]
) -> str | None:
    """Return the warning if workers serve some of the available jobs in the changing `groups`."""
    pairs = {(group["queue"], group["kind"]) for group in groups if _must_not_start(change, group)}
    if change.is_rule or not pairs:
        return None
    queues, kinds = map(list, zip(*pairs, strict=True))
    (status,) = await run.rows(conn, "advice/served", {"queues": queues, "kinds": kinds})
    if not status["is_served"]:
        return None
    if status["has_holds"]:
        fragments = {"is_held": sql.SQL(TIES["held"].sql)}
        read = partial(jobs.read, conn, "advice/unheld_job", fragments)
        if await rows_if_quick(conn, read) == []:
            return None
    if change.filter is not None and await holds.is_possible(conn, change.filter.to_json()):
        return ADVISES_HOLD
    return ADVISES_PAUSE


def _must_not_start(change: Change, group: Row) -> bool:
    is_repair = change.spec.can_hold and not _REPAIRED_VALUES.isdisjoint(change.spec.after)
    return group["state"] == JobState.AVAILABLE and (is_repair or group["new_timing"] != "now")


def added_up(parts: Collection[Advice], *, is_limited: bool) -> list[str]:
    """Return the warnings of all databases. A limited operation leaves jobs in the others' way."""
    if not is_limited and any(part.has_jobs_behind for part in parts):
        return [JOBS_BEHIND]
    return list(dict.fromkeys(part.of_workers for part in parts if part.of_workers))


def for_choice(preview: Preview, *, is_held: bool, remedy: str | None = BY_OPTION) -> Preview:
    """Return a preview without the advice if a hold is chosen, and otherwise with this remedy.

    `remedy` says how to choose a hold, and is None if it is too late for that.
    """
    if is_held:
        return preview | {"warnings": without(preview["warnings"], *_REASONS_TO_HOLD)}
    return preview | {"warnings": [_with_remedy(text, remedy) for text in preview["warnings"]]}


def _with_remedy(warning: str, remedy: str | None) -> str:
    code = code_of(warning)
    if code is None or code not in _REASONS_TO_HOLD:
        return warning
    return _advice(code, remedy) if remedy else ADVISES_PAUSE
