"""Keep the commands that a text suggests in the database that the text is about.

A hint is written where the reader's choice of database isn't known, sometimes in SQL. So it says
plain `awa …`, and the option is added once, where the text is shown. Text in single quotes doesn't
change, and neither does a command that already has such an option.
"""

import re
import shlex
from collections.abc import Callable, Mapping
from typing import Final, TypeVar, cast

T = TypeVar("T")

# Without `--database`, these commands cover all databases of a fleet.
PER_DATABASE: Final = (
    *("batch-ops", "bulk", "callback", "cron", "dlq", "events"),
    *("job", "queue", "release", "rule", "storage", "why", "workflow"),
)
# The id of a rule is the same in the whole fleet, and it should end or change everywhere.
_EVERYWHERE: Final = ("rule end", "rule change")
# These commands are about the whole installation, whether that is one database or a fleet.
_PER_INSTALLATION: Final = ("doctor", "maintenance run", "migrate", "status", "worker run")

_QUOTED: Final = r"""(?<!\w)'(?:[^'\n]|'"'"')*'"""  # as `shlex.quote` writes it
_NEEDS_OPTION: Final = r"(?![\w -]* --(?:database|embedded|help)\b)"
_IN_DATABASE: Final = rf"(?= (?:{'|'.join(PER_DATABASE)})\b)"
_IN_MEMBER: Final = re.compile(
    rf"{_QUOTED}|(?P<start>\bawa{_IN_DATABASE}(?! (?:{'|'.join(_EVERYWHERE)}))){_NEEDS_OPTION}"
)
_IN_INSTALLATION: Final = re.compile(
    rf"{_QUOTED}|(?P<start>\bawa(?:{_IN_DATABASE}| (?:{'|'.join(_PER_INSTALLATION)})\b))"
    r"(?! --drain| --remove)" + _NEEDS_OPTION  # which need the fleet
)
_OFFERED: Final = re.compile(r"(?:^ *|: )(?:manage\.py )?awa ", re.MULTILINE)
_ADVICE_FIELDS: Final = ("warnings", "hints")


def command(*words: str) -> str:
    """Return `awa` with these arguments, quoted for the shell."""
    return shlex.join(["awa", *words])


def offers_command(text: str) -> bool:
    """Return whether a text has a command to copy: after a colon, or on a line of its own.

    Such a text must not be wrapped. The command's first line alone could select more jobs.
    """
    return _OFFERED.search(text) is not None


def for_database(text: str, name: str | None) -> str:
    """Return the text with its commands limited to one database of a fleet."""
    if name is None:
        return text
    text = _inserted(_IN_MEMBER, text, f"--database {name}")
    variable = "URL_OF_" + re.sub(r"\W", "_", name).upper()
    return text.replace('psql "$AWA_DATABASE_URL"', f'psql "${{{variable}:?}}"')


def with_option(text: str, option: str) -> str:
    """Return the text with an option that chooses the installation, such as `--embedded`."""
    return _inserted(_IN_INSTALLATION, text, option) if option else text


def in_document(document: T, rewrite: Callable[[str], str]) -> T:
    """Return a JSON document with its warnings and hints rewritten."""
    if not isinstance(document, Mapping):
        return document
    advice = {
        name: [rewrite(text) if isinstance(text, str) else text for text in texts]
        for name in _ADVICE_FIELDS
        if isinstance(texts := document.get(name), list)
    }
    return cast("T", {**document, **advice} if advice else document)


def _inserted(commands: re.Pattern[str], text: str, option: str) -> str:
    return commands.sub(lambda found: f"{found[0]} {option}" if found["start"] else found[0], text)
