"""The ordinary traffic of the row `steady` with one worker, after a day of that traffic.

Every system has the history of 2.6 million completed jobs that its default settings keep.
"""

from bench.arena import Arena
from bench.peers import AWA
from bench.rows.steady import PEERS, Case, Comparisons, compare
from bench.wanted import Figure, Line, at_most

ROW = "second-day"
WHAT = "CPU time of the server per job, after a day"
AFTER_A_DAY = Case(AWA, 1, has_history=True)


def _comparisons() -> Comparisons:
    growth = Line(f"{ROW}-empty", ROW, WHAT, (at_most(1.15, of="empty database"),))
    comparisons = {growth: ("cpu", AFTER_A_DAY, Case(AWA, 1))}
    for name, system in PEERS.items():
        line = Line(f"{ROW}-{name.lower()}", ROW, WHAT, of=name)
        comparisons[line] = "cpu", AFTER_A_DAY, Case(system, 1, has_history=True)
    return comparisons


SECTION = "A day of history"
LINES = tuple(_comparisons())


def measure(arena: Arena) -> dict[str, Figure]:
    """Compare Awa with itself on an empty database, and with the other queues after their day."""
    return compare(arena, _comparisons())
