"""What operations, undos and rules do to jobs, whatever their kind."""

from collections.abc import Mapping
from enum import Flag, auto
from types import MappingProxyType


class Effect(Flag):
    """Something that a change does to its jobs."""

    NONE = 0
    STOPS = auto()
    """Jobs that haven't ended won't run."""
    MERGES = auto()
    """Another job is to do the work of each stopped one."""
    DELETES = auto()
    """Jobs are deleted permanently."""
    RERUNS = auto()
    """Jobs that have ended or failed run again, or copies of them do."""
    RESTORES = auto()
    """Stopped jobs wait again, as they did before."""
    EDITS = auto()
    """Jobs get other values, or a signal."""
    MOVES = auto()
    """Jobs get another queue or priority."""
    TIMES = auto()
    """Jobs run at another time."""


STOPS, MERGES, DELETES, RERUNS, RESTORES, EDITS, MOVES, TIMES = Effect


def values(**columns: str) -> Mapping[str, str]:
    """Return the SQL for the new values of a job `j`. The state of a deleted job is 'gone'.

    Besides its columns, there are the `OPTIONS` and the `CIRCUMSTANCES`.
    """
    return MappingProxyType(columns)


OPTIONS = ("max_attempts", "concurrency_limit")
"""The values that only the sample of a preview reads."""
CIRCUMSTANCES = values(
    has_new_args="false",
    keeps_journal="false",
    has_new_limit="false",
    is_replaced="false",
    spread_s="0::float8",
)
"""What the table has to know about a change besides the new values, with the defaults."""
SPREAD = values(spread_s="%(spread_s)s::float8")
RELOCATED = values(
    queue="coalesce(%(to_queue)s::text, j.queue)",
    priority="coalesce(%(to_priority)s::smallint, j.priority)",
)
