"""The columns and states that a kind changes, which decide whether operations may overtake."""

from collections.abc import Iterable
from typing import Final

DEAD_LETTER: Final = "dead_letter"
GONE: Final = "gone"
DUE: Final = ("available", "scheduled")


class Changes:
    """The `columns` of `awa.jobs` that can change, and the states that the jobs go `to`.

    Besides the states of jobs, there are `DEAD_LETTER` and `GONE`. Without any, a job keeps its
    state. The column `id` means that new jobs are created.
    """

    def __init__(self, *columns: str, to: Iterable[str] = ()) -> None:
        self.columns: Final = frozenset(columns)
        self.states: Final = frozenset(to)
