"""The measurements of the benchmark.

A module registers itself. Its function `measure` is the row that has the module's name, with
hyphens, and `measure_name` is the row `name`. The module's `LINES` describe its figures.
"""

import os
from collections.abc import Callable, Iterator
from importlib import import_module
from pkgutil import iter_modules
from types import ModuleType

from bench.lines import Figure, Line
from bench.peers import OTHER_SOURCE
from bench.testbed import Testbed

Row = Callable[[Testbed], dict[str, Figure]]

# The rows that are published for each release, under their headings in docs/explain/numbers.md.
RELEASE_SECTIONS = {
    "Transactions": ("transactions",),
    "Ordinary traffic": ("traffic", "workers", "busy-traffic"),
    "Jobs with options": ("options",),
    "Backlogs": ("payloads", "drain"),
    "Bulk operations": ("cancel", "operations", "move", "export"),
    "A flooded queue": ("flood", "tenant-flood"),
    "Searches": ("searches",),
    "Behind PgBouncer": ("pooled-previews", "pooled-traffic"),
}
RELEASE_ROWS = tuple(row for rows in RELEASE_SECTIONS.values() for row in rows)


def _modules() -> Iterator[tuple[str, ModuleType]]:
    for module in iter_modules(__path__):
        try:
            yield module.name, import_module(f"{__name__}.{module.name}")
        except ImportError:
            # A release may lack the internals that a row imports. Its other rows can still run.
            if not os.environ.get(OTHER_SOURCE):
                raise


_MODULES = dict(_modules())
ROWS: dict[str, Row] = {
    (name.removeprefix("measure").lstrip("_") or file).replace("_", "-"): function
    for file, module in _MODULES.items()
    for name, function in vars(module).items()
    if name.partition("_")[0] == "measure"
    and getattr(function, "__module__", None) == module.__name__
}
LINES: tuple[Line, ...] = tuple(
    line for module in _MODULES.values() for line in getattr(module, "LINES", ())
)
