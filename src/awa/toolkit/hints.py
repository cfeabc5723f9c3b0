"""Make the commands that a text suggests work when they are pasted.

A hint is written where nobody knows how the reader starts Awa, or on which database, sometimes in
SQL. So it says plain `awa …`, and is completed where the text is shown: first with the option that
chooses the database, and then with the prefix that starts the program. JSON gets only the option.
A command that already has such an option gets no other.

Quoted text never changes, so a sentence must put a user's text in quotation marks.
"""

import json
import os
import re
import shlex
import shutil
import sys
import sysconfig
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from itertools import zip_longest
from pathlib import Path
from typing import Final, NamedTuple, Self, TypeVar, cast

from awa.core.errors import respelled, respellers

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
# These commands get the prefix too.
_OTHER_COMMANDS: Final = (
    "bench",
    "celery",
    "citus",
    "demo",
    "dev",
    "enqueue",
    "help",
    "serve",
    "maintenance",
    "worker",
)
_SPELLING_VARIABLE: Final = "_AWA_SPELLING"

_QUOTED: Final = (
    r"""(?<!\w)'(?:[^'\n]|'"'"')*'"""  # as `shlex.quote` writes it
    r'|(?<![\w\\])"(?:[^"\\\n]|\\.)*"(?!\w)'  # as in JSON and searches
    r"|“(?:[^“”]|“[^“”]*”)*”"  # as in sentences
)
# A database can be called `awa` too, so the value of an option never starts a command.
_KEPT: Final = rf"""{_QUOTED}|--database(?:-url)?[ =][^\s'"“]+"""
_NEEDS_OPTION: Final = r"(?![\w -]* --(?:database|embedded|help)\b)"
_IN_DATABASE: Final = rf"(?= (?:{'|'.join(PER_DATABASE)})\b)"
_IN_MEMBER: Final = re.compile(
    rf"{_KEPT}|(?P<start>\bawa{_IN_DATABASE}(?! (?:{'|'.join(_EVERYWHERE)}))){_NEEDS_OPTION}"
)
_IN_INSTALLATION: Final = re.compile(
    rf"{_KEPT}|(?P<start>\bawa(?:{_IN_DATABASE}| (?:{'|'.join(_PER_INSTALLATION)})\b))"
    r"(?! --drain| --remove)" + _NEEDS_OPTION  # which need the fleet
)
_OFFERED: Final = re.compile(r"(?:^ *|: )awa ", re.MULTILINE)
_ADVICE_FIELDS: Final = ("warnings", "hints")
_ALL_COMMANDS: Final = "|".join((*PER_DATABASE, *_PER_INSTALLATION, *_OTHER_COMMANDS))
_BARE_PROGRAM: Final = rf"(?<![\w./-])(?<!-m )awa(?= (?:--\w|(?:{_ALL_COMMANDS})\b))"
_WITH_DATABASE: Final = re.compile(
    rf"{_KEPT}|(?P<start>{_BARE_PROGRAM})(?! (?:celery|demo|dev|help)\b){_NEEDS_OPTION}"
)


class Spelling(NamedTuple):
    """The prefix that replaces `awa` in a command, and an option that chooses the installation."""

    prefix: str
    option: str = ""

    @classmethod
    def inherited(cls) -> Self | None:
        """Return the spelling that `awa dev` has passed on to this process, if any."""
        encoded = os.getenv(_SPELLING_VARIABLE)
        return cls(*json.loads(encoded)) if encoded else None

    def pass_on(self) -> None:
        """Use this spelling in the logs and the console of the processes that this one starts."""
        os.environ[_SPELLING_VARIABLE] = json.dumps(self)

    def apply(self, text: str) -> str:
        """Return the text with its commands in this spelling. A second call changes nothing."""
        if "awa " not in text:
            return text
        return re.sub(
            rf"{re.escape(self.prefix)}|{_KEPT}|(?P<program>{_BARE_PROGRAM})",
            lambda match: self.prefix if match["program"] else match[0],
            _inserted(_WITH_DATABASE, text, self.option) if self.option else text,
        )


@contextmanager
def respelling(respell: Callable[[str], str]) -> Iterator[None]:
    """Pass the sentences of the terminal and of the log through this function during the block."""
    respellers.append(respell)
    try:
        yield
    finally:
        respellers.pop()


def respelled_lines(text: str) -> Iterator[tuple[str, str]]:
    """Return each line as written and as respelled. A quotation can span several lines."""
    return zip_longest(text.split("\n"), respelled(text).split("\n"), fillvalue="")


def for_console(text: str) -> str:
    """Return a text with its commands as the user of `awa dev` has to type them.

    Other consoles are read on other machines, where this one's paths mean nothing. Values other
    than plain text, such as HTML, don't change.
    """
    spelling = Spelling.inherited()
    return spelling.apply(text) if spelling and type(text) is str else text


def program_prefix(*, embedded: bool = False) -> str:
    """Return the words that start this program in the reader's shell, from any directory.

    For the `embedded` server they include its data folder, which another terminal doesn't know.
    """
    started_as = Path(sys.argv[0])
    if started_as.name == "awa":
        prefix = "awa" if _is_awa_on_path(started_as) else shlex.quote(str(started_as.absolute()))
    elif _is_awa_on_path(Path(sysconfig.get_path("scripts"), "awa")):
        prefix = "awa"
    else:
        prefix = shlex.join([sys.executable, "-m", "awa"])
    if embedded and (folder := os.getenv("AWA_DATA_DIR")):
        folder = folder if folder.startswith("~") else str(Path(folder).absolute())
        return f"AWA_DATA_DIR={shlex.quote(folder)} {prefix}"
    return prefix


def script_prefix(path: str, module: str | None = None) -> str:
    """Return the words that run a script such as `manage.py`, or a module, with this Python."""
    # Links aren't followed, because the Pythons of different environments lead to the same file.
    name = Path(sys.executable).name
    python = name if _find_in_shell(name) == sys.executable else sys.executable
    target = ["-m", module.removesuffix(".__main__")] if module else [path]
    return shlex.join([python, *target])


def _is_awa_on_path(script: Path) -> bool:
    on_path = _find_in_shell("awa")
    return on_path is not None and Path(on_path).resolve() == script.resolve()


def _find_in_shell(name: str) -> str | None:
    """Return the program that the reader's shell runs for this name."""
    folders = os.get_exec_path()
    # `uvx` and `uv run` set UV, and put the environment first on the PATH of this process only.
    if "UV" in os.environ and Path(folders[0]) == Path(sys.executable).parent:
        del folders[0]
    return shutil.which(name, path=os.pathsep.join(folders))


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
    return commands.sub(lambda match: f"{match[0]} {option}" if match["start"] else match[0], text)
