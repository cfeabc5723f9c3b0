"""Upgrade schemas that are older than the migration 0016.

Format 1 has other migrations than today's format 2. `format_2.sql` converts it to the state after
0002, and the later migrations follow. Three of those would lock all jobs while they build indexes.
Released migrations never change, so these statements are left out here, and a concurrent migration
builds the same indexes afterwards.
"""

import re
from collections.abc import Mapping
from typing import Final

from awa.core.db import catalog
from awa.core.db.catalog import CANONICAL, LANES, Storage
from awa.core.errors import SchemaNotMigrated

FORMAT_2: Final = "format_2"
POSTPONED: Final = "postponed_indexes"
LAST_BLOCKING: Final = "0016_transaction_index"

# A checksum over the checksums of the released migrations of format 1.
_FORMAT_1: Final = {
    LANES: "cab68e5a8925279bcd825c5f7cc9c9d6492fe66cf5a47fe428b8bdb128646895",
    CANONICAL: "285d8bf4be9493c9cb6a776080f77a892a5f943846cd91a58baada60c41deaa9",
}
_INDEX_STATEMENT: Final = r"(?m)^\w+ INDEX .*?;"
_BLOCKING: Final = {
    "0005_roles_and_replicas": r"IF to_regclass\('awa.lane_claims'\).*?END IF;",
    "0008_console": _INDEX_STATEMENT,
    LAST_BLOCKING: _INDEX_STATEMENT,
}


def is_format_1(applied: Mapping[str, str], storage: Storage) -> bool:
    """Return whether these migrations, with their checksums, belong to format 1.

    Raises SchemaNotMigrated for a variant that was never released.
    """
    if "0002_batch_operations" not in applied:
        return False
    checksums = (applied[name] for name in sorted(applied) if name != "definitions")
    if catalog.checksum("".join(checksums)) != _FORMAT_1[storage]:
        raise SchemaNotMigrated(
            "the database's schema has format 1, but not the migrations of its release",
            hint="run `awa migrate` with Awa 0.1 first, and then with this version",
        )
    return True


def baseline(storage: Storage) -> dict[str, str]:
    """Return the migrations whose result `format_2.sql` creates."""
    return {name: source for name, source in catalog.migrations(storage) if name < "0003"}


def without_blocking(name: str, source: str) -> str:
    """Return a migration without the statements that `postponed` makes up for."""
    return re.sub(_BLOCKING[name], "", source, flags=re.S) if name in _BLOCKING else source


def postponed(storage: Storage) -> str:
    """Return the concurrent migration that builds the indexes which were left out."""
    claims = catalog.upgrade("postponed_claim_indexes") if storage == LANES else ""
    return catalog.upgrade(POSTPONED) + claims
