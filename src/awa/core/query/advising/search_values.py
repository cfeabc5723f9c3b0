"""Suggest the fields and values of a search, for the console and for shells."""

from typing import Final

from awa.core.checks import PRIORITY_FIRST, PRIORITY_LAST
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.fleet.gather import Databases, as_databases, gather
from awa.core.query.advising.remarks import KNOWN_MAX_ROWS, known_arguments
from awa.core.query.redaction import copies
from awa.core.query.searching.search_words import ALIASES, WORDS
from awa.core.query.ties import TIES
from awa.core.states import JobState

_SHOWN_NAMES: Final = {name: alias for alias, name in ALIASES.items()}
FIELD_MEANINGS: Final = {
    _SHOWN_NAMES.get(word.name, word.name): word.about for word in WORDS if word.name[0] != "-"
}
FIXED_VALUES: Final[dict[str, list[str]]] = {
    "state": [state.value for state in JobState],
    "priority": [str(number) for number in range(PRIORITY_FIRST, PRIORITY_LAST + 1)],
    "is": ["workflow", *TIES],
    "large": ["include"],
    "near": ["accept", "ignore"],
    **{
        word.name: ["<10m", "<1h", ">1h", ">1d"]
        for word in WORDS
        if word.takes in {"age", "moment"}
    },
}
STORED_FIELDS: Final = ("queue", "kind", "tag", "release")


async def stored_values(target: Connection | Databases, field: str) -> list[str]:
    """Return values of one of the `STORED_FIELDS` that jobs or workers have."""
    statement = f"advising/known_{field}s"
    params = {"max_rows": KNOWN_MAX_ROWS, "name": None}

    async def read(_: str, conn: Connection) -> list[str]:
        rows = await run.rows(conn, statement, params)
        if field == "tag":
            return await copies.suggestible(conn, rows)
        return [row["name"] for row in rows]

    parts = await gather(as_databases(target), read)
    return sorted({name for names in parts.results.values() for name in names})


async def argument_paths(target: Connection | Databases) -> list[str]:
    """Return the paths that can follow `arg:`."""
    parts = await gather(as_databases(target), lambda _, conn: known_arguments(conn))
    return sorted({path for paths in parts.results.values() for path in paths})
