"""Combine the parts of rules from the databases of a fleet."""

from collections import Counter
from typing import Final, cast

from awa.core.db.run import Row
from awa.core.fleet.gather import Gathered, is_fleet
from awa.rules.reading.read import StoredRule
from awa.toolkit import merge

COUNTS: Final = ("affected", "held", "unevaluated", "conflicts")


def merged(gathered: Gathered[list[Row]]) -> list[StoredRule]:
    """Return each rule once, newest first. In a fleet, add up the parts."""
    parts = merge.parts_by("id", gathered.results)
    rules = [cast("StoredRule", _whole(same, gathered.unreachable)) for same in parts.values()]
    return sorted(rules, key=lambda row: (row["created_at"], row["id"]), reverse=True)


def _whole(parts: dict[str, Row], unreachable: dict[str, str]) -> Row:
    expected = {name: True for part in parts.values() for name in part.pop("in_databases") or ()}
    if not is_fleet(parts):
        (rule,) = parts.values()
        return rule
    # A rule is active as long as one part is.
    first = min(parts.values(), key=lambda part: part["state"] != "active")
    swept = [part["swept_at"] for part in parts.values()]
    return first | {
        **{name: sum(part[name] for part in parts.values()) for name in COUNTS},
        "value_states": dict(
            sum((Counter(part["value_states"]) for part in parts.values()), Counter())
        ),
        "swept_at": max(swept) if all(swept) else None,
        "databases": {
            name: {field: part[field] for field in ("state", *COUNTS)}
            for name, part in parts.items()
        },
        "missing": [name for name in expected if name not in parts],
        "unreachable": unreachable,
    }
