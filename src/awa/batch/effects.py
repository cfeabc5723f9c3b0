"""What operations, undos and rules do to jobs, whatever their kind."""

from enum import Flag, auto


class Effect(Flag):
    """Something that a change does to its jobs."""

    NONE = 0
    STOPS = auto()
    """Jobs that haven't ended won't run."""
    MERGES = auto()
    """Another job is to do the work of each stopped one."""
    DELETES = auto()
    """Jobs are gone for good."""
    RERUNS = auto()
    """Jobs that have ended or failed run again, or copies of them do."""
    RESTORES = auto()
    """Stopped jobs wait again, as they did before."""
    EDITS = auto()
    """Jobs get other values."""
    MOVES = auto()
    """Jobs get another queue or priority."""
    TIMES = auto()
    """Jobs run at another time."""
