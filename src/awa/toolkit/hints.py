"""Limit the commands that a text suggests to one database of a fleet.

Without `--database`, a command covers all databases. A hint is written where the database's name
isn't known, sometimes in SQL, so the name is added once, where the text is shown.
"""

import re
from typing import Final

# The other commands are about a process or the whole fleet.
PER_DATABASE: Final = (
    *("batch-ops", "bulk", "callback", "cron", "dlq", "events"),
    *("job", "queue", "rule", "storage", "workflow"),
)
# The id of a rule is the same in the whole fleet, and it should end or change everywhere.
_EXCEPT: Final = ("rule end", "rule change")
_QUOTED_OR_AWA: Final = re.compile(r"(?<!\w)'[^'\n]*'|\bawa (?=(?P<command>[\w-]+) )")


def for_database(text: str, name: str | None) -> str:
    """Return the text with `--database NAME` in its commands. Searches in quotes don't change."""
    if name is None:
        return text
    text = with_option(text, f"--database {name}")
    variable = "URL_OF_" + re.sub(r"\W", "_", name).upper()
    return text.replace('psql "$AWA_DATABASE_URL"', f'psql "${{{variable}:?}}"')


def with_option(text: str, option: str) -> str:
    """Return the text with an option that chooses the database in its commands."""

    def limited(match: re.Match[str]) -> str:
        is_limited = match["command"] in PER_DATABASE and not text.startswith(_EXCEPT, match.end())
        return f"awa {option} " if is_limited else match[0]

    return _QUOTED_OR_AWA.sub(limited, text)
