"""Limits that hold for a whole fleet.

Each database stores the limit as it was set, and enforces its own share of it. `awa.own_share`
computes that share from the present members, so the total stays the same when they change.
"""

from collections.abc import Mapping
from typing import Any, Final

from awa.core.errors import invalid_field
from awa.core.fleet.gather import Databases, is_fleet

DIVIDED_FIELDS: Final = ("max_running", "rate_limit")


def too_small(limits: Mapping[str, Any], databases: int) -> list[str]:
    """Return the names of the limits that would leave one of the databases without a share."""
    return [name for name in DIVIDED_FIELDS if (limits.get(name) or databases) < databases]


def dividing(databases: Databases, limits: Mapping[str, Any]) -> int | None:
    """Return the number of databases that divide new limits, or None outside of a fleet.

    Raises ValidationError if a limit is smaller than the number of databases.
    """
    if not is_fleet(databases):
        return None
    for name in too_small(limits, len(databases)):
        longer = " (with a longer period)" if name == "rate_limit" else ""
        raise invalid_field(
            name,
            f"{limits[name]} can't be divided among {len(databases)} databases",
            hint=f"allow at least {len(databases)} for the whole fleet{longer}, or set a limit for "
            "each database, with --database NAME or fleet[NAME]",
        )
    return len(databases)
