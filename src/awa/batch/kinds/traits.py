"""Write `sql/kind_traits.sql`, which tells the database what it has to know about the kinds.

The database checks approvals, trials and holds itself, because SQL can submit operations, too.
"""

import re
from collections.abc import Callable
from dataclasses import astuple
from pathlib import Path
from typing import Final

from awa.batch.kinds import coverage
from awa.batch.kinds.base import KINDS, Kind
from awa.batch.kinds.effects import Effect
from awa.batch.kinds.undo import Undo

FILE: Final = Path(__file__).parents[1] / "sql" / "kind_traits.sql"
_TRAITS: Final[dict[str, Callable[[type[Kind]], bool]]] = {
    "irreversible": lambda kind: not kind.undoable,
    "without_runs": lambda kind: not kind.leads_to_runs,
    "without_hold": lambda kind: not kind.can_hold,
    "holds": lambda kind: kind.holds_by_default,
    "reruns": lambda kind: Effect.RERUNS in kind.effect,
    "cancels": lambda kind: kind.changes is not None and "cancelled" in kind.changes.states,
    "revives": lambda kind: kind.descendants == "revived",
    "only_moves": lambda kind: kind.effect == Effect.MOVES,
}
_CASE: Final = re.compile(r"WHEN '(\w+)' THEN '.*'")
_VALUES: Final = re.compile(r"(?<=\(VALUES\n).*?(?=\n    \) c\((\w+))", re.DOTALL)


def kinds_with(trait: str) -> tuple[str, ...]:
    """Return the names of the kinds that have a trait."""
    kinds: list[type[Kind]] = [*KINDS.values(), Undo]
    return tuple(sorted(kind.name for kind in kinds if _TRAITS[trait](kind)))


def source() -> str:
    """Return the text of the file with the current kinds in each list."""
    text = _CASE.sub(
        lambda case: f"WHEN '{case[1]}' THEN '{{{','.join(kinds_with(case[1]))}}}'",
        FILE.read_text(),
    )
    by_first_column: dict[str, list[tuple[object, ...]]] = {
        "command": sorted(coverage.commands().items()),
        "named": [
            (name, *astuple(covered))
            for name, kind in sorted(KINDS.items())
            for covered in coverage.covered_by(kind)
        ],
    }
    return _VALUES.sub(lambda values: ",\n".join(map(_row, by_first_column[values[1]])), text)


def _row(values: tuple[object, ...]) -> str:
    words: dict[object, str] = {None: "NULL", True: "true", False: "false"}
    return f"        ({', '.join(words.get(value, repr(value)) for value in values)})"


def write() -> None:
    """Renew the file."""
    FILE.write_text(source())
