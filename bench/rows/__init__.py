"""The measurements of the benchmark. Each module returns the values for its lines of the budget.

A module registers itself. Its function `measure` is the row that has the module's name, with
hyphens, and `measure_name` is the row `name`. The lines are in `bench.budget`, or in the module's
own `LINES`. Its `SECTION` is the heading under which they are published.
"""

import os
from collections.abc import Callable, Iterator
from importlib import import_module
from pkgutil import iter_modules
from types import ModuleType

from bench import budget
from bench.arena import Arena
from bench.peers import OTHER_SOURCE
from bench.wanted import Figure, Line

Row = Callable[[Arena], dict[str, Figure]]

PUBLISHED_ROUNDS = 5  # the fewest with which a row is published
# Rows whose function measures one round. Most are long, so only a run to publish repeats them.
SINGLE_ROUND = (
    *("backlog", "breaker", "breaker-quota", "breaker-slow", "crashes", "dead-rows", "fair"),
    *("fair-backlog", "fair-shares", "far", "far-export", "idle", "idle-poll", "migrate", "pages"),
    *("profile", "schedules", "small-idle"),
)


def _modules() -> Iterator[tuple[str, ModuleType]]:
    for module in iter_modules(__path__):
        try:
            yield module.name, import_module(f"{__name__}.{module.name}")
        except ImportError:
            # A release may lack the internals that a row imports. Its other rows can still run.
            if not os.environ.get(OTHER_SOURCE):
                raise


_MODULES = dict(_modules())
_MEASURES: dict[str, Row] = {
    (name.removeprefix("measure").lstrip("_") or file).replace("_", "-"): function
    for file, module in _MODULES.items()
    for name, function in vars(module).items()
    if name.partition("_")[0] == "measure"
    and getattr(function, "__module__", None) == module.__name__
}
LINES: tuple[Line, ...] = (
    *budget.LINES,
    *(line for module in _MODULES.values() for line in getattr(module, "LINES", ())),
)
# In the order of the lines.
ROWS: dict[str, Row] = {
    line.row: _MEASURES[line.row] for line in LINES if line.row in _MEASURES
} | _MEASURES
SECTION_OF: dict[str, str] = {
    line.row: module.SECTION
    for module in _MODULES.values()
    if hasattr(module, "SECTION")
    for line in module.LINES
}


def all_rounds(row: str, arena: Arena) -> dict[str, Figure]:
    """Measure a row, and repeat it if its function doesn't."""
    if row not in SINGLE_ROUND or arena.rounds < PUBLISHED_ROUNDS:
        return ROWS[row](arena)
    rounds = [ROWS[row](arena) for _ in range(arena.rounds)]
    return {key: Figure.of_rounds([one[key] for one in rounds]) for key in rounds[0]}
