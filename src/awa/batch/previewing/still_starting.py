"""Warn that workers keep starting the jobs that an operation is to stop, postpone or repair."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

from psycopg import sql

from awa.batch import holds
from awa.batch.consequences.change import Change
from awa.batch.rows import Preview
from awa.batch.selecting.candidates import Candidates
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.query.ties import TIES
from awa.core.states import JobState
from awa.core.warning_codes import Code, Coded, code_of, reworded, without

FACT: Final = "Workers keep starting these jobs until the operation reaches them."
ADVISES_HOLD: Final = Coded(
    Code.ADVISES_HOLD,
    f"{FACT} To prevent that, submit it with {holds.OPTION} (hold_jobs in Python and HTTP).",
)
ADVISES_PAUSE: Final = Coded(
    Code.ADVISES_PAUSE, f"{FACT} It can't hold them, so pause their queues first if none may start."
)

# A job that starts before one of these values is corrected does the wrong work.
_REPAIRED_VALUES: Final = frozenset({"args", "kind", "concurrency_limit"})


async def warning(
    conn: Connection,
    change: Change,
    jobs: Candidates,
    groups: Sequence[Row],
    if_quick: Callable[..., Awaitable[list[Row] | None]],
) -> str | None:
    """Return the warning if workers serve some of the available jobs in the changing `groups`."""
    pairs = {(group["queue"], group["kind"]) for group in groups if _must_not_start(change, group)}
    if change.is_rule or not pairs:
        return None
    queues, kinds = map(list, zip(*pairs, strict=True))
    (status,) = await run.rows(conn, "previewing/served", {"queues": queues, "kinds": kinds})
    if not status["is_served"]:
        return None
    if status["has_holds"]:
        fragments = {"is_held": sql.SQL(TIES["held"].sql)}
        if await if_quick(partial(jobs.read, conn, "previewing/unheld_job", fragments)) == []:
            return None
    if change.filter is not None and await holds.is_possible(conn, change.filter.to_json()):
        return ADVISES_HOLD
    return ADVISES_PAUSE


def _must_not_start(change: Change, group: Row) -> bool:
    is_repair = change.spec.can_hold and not _REPAIRED_VALUES.isdisjoint(change.spec.after)
    return group["state"] == JobState.AVAILABLE and (is_repair or group["new_timing"] != "now")


def for_choice(preview: Preview, *, is_held: bool, advice: str = ADVISES_HOLD) -> Preview:
    """Return a preview without the warning if a hold is chosen, and otherwise with this advice."""
    if is_held:
        warnings = without(preview["warnings"], Code.ADVISES_HOLD)
    else:
        warnings = [
            reworded(warning, advice) if code_of(warning) is Code.ADVISES_HOLD else warning
            for warning in preview["warnings"]
        ]
    return preview | {"warnings": warnings}
