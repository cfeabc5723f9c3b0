"""Find out whether a hold would let other jobs start that wait behind the jobs of an operation."""

from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import Final

from psycopg import sql

from awa.batch import holds
from awa.batch.consequences.change import Change
from awa.batch.kinds.sources import WAITING
from awa.batch.selecting.candidates import in_source
from awa.batch.selecting.time_limits import rows_if_quick
from awa.core.db.run import Connection, Row
from awa.core.query.ties import TIES
from awa.core.states import JobState

# A selection blocks a lane if it has FLOOD_MIN_JOBS of the first FRONT_ROWS. Behind a thinner one,
# other jobs mostly wait for each other.
FLOOD_MIN_JOBS: Final = 1_000
FRONT_ROWS: Final = 1_250
END_ROWS: Final = 5_000


async def would_start(conn: Connection, change: Change, groups: Sequence[Row]) -> bool:
    """Return whether a hold is possible, and lets jobs behind the changing `groups` start.

    Only the front and the end of each lane are read, so the result can be false although some do.
    """
    if change.filter is None or change.is_rule or not change.spec.can_hold:
        return False
    leaving: Counter[tuple[str, int]] = Counter()
    for group in groups:
        if _makes_way(change, group):
            leaving[group["queue"], group["priority"]] += group["jobs"]
    floods = [place for place, jobs in leaving.items() if jobs >= FLOOD_MIN_JOBS]
    if not floods or not await holds.is_possible(conn, change.filter.to_json()):
        return False
    read = partial(
        in_source(WAITING, change.filter).read,  # a hold covers all jobs that match the filter
        conn,
        "advice/job_behind",
        {"is_held": sql.SQL(TIES["held"].sql)},
        flood_queues=[queue for queue, _ in floods],
        flood_priorities=[priority for _, priority in floods],
        front_rows=FRONT_ROWS,
        flood_jobs=FLOOD_MIN_JOBS,
        end_rows=END_ROWS,
    )
    return bool(await rows_if_quick(conn, read))


def _makes_way(change: Change, group: Row) -> bool:
    """Return whether these jobs are available, and no longer ahead of others after the change."""
    if group["state"] != JobState.AVAILABLE:
        return False
    new_priority = getattr(change.spec, "priority", None) or group["priority"]
    return bool(
        group["new_timing"] != "now"
        or group["new_queue"] != group["queue"]
        or new_priority > group["priority"]
    )
