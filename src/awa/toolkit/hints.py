"""Make suggested commands work when they are pasted.

A command is suggested where nobody knows how the reader starts Awa (`Spelling`), or on which
database (`DatabaseChoice`). The output adds both. JSON gets only the database.

The output takes a `Command`, or a text. Warnings, hints and errors are texts, and some come from
SQL. One pass finds each plain `awa …` in them, and completes it like a `Command`.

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
from typing import Final, NamedTuple, Self, cast

from awa.core.command import Command
from awa.core.errors import marked, respellers

# Without `--database`, these commands cover all databases of a fleet.
PER_DATABASE: Final = (
    *("batch-ops", "bulk", "callback", "cron", "dlq", "events"),
    *("job", "queue", "release", "rule", "storage", "why", "workflow"),
)
# The id of a rule is the same in the whole fleet, and it should end or change everywhere.
_EVERYWHERE: Final = ("rule end", "rule change")
# These commands are about the whole installation, whether that is one database or a fleet.
_PER_INSTALLATION: Final = ("doctor", "maintenance run", "migrate", "status", "worker run")
_NEED_FLEET: Final = ("migrate --drain", "migrate --remove")
_WITHOUT_DATABASE: Final = ("celery", "demo", "dev", "help")
_OTHER_COMMANDS: Final = ("bench", "citus", "enqueue", "maintenance", "serve", "worker")
_ALL_COMMANDS: Final = (*PER_DATABASE, *_PER_INSTALLATION, *_WITHOUT_DATABASE, *_OTHER_COMMANDS)

RUN_WORKER: Final = Command.of("worker", "run", "MODULE:CLIENT")
PSQL: Final = 'psql "$AWA_DATABASE_URL"'
"""The start of a suggested `psql` command. In a fleet, it gets the variable of one database."""

_ADVICE_FIELDS: Final = ("warnings", "hints")
_SPELLING_VARIABLE: Final = "_AWA_SPELLING"

_QUOTED: Final = (
    r"""(?<!\w)'(?:[^'\n]|'"'"')*'"""  # as `shlex.quote` writes it
    r'|(?<![\w\\])"(?:[^"\\\n]|\\.)*"(?!\w)'  # as in JSON and searches
    r"|“(?:[^“”]|“[^“”]*”)*”"  # as in sentences
)
# A database can be called `awa` too, so the value of an option never starts a command.
_DATABASE_OPTION: Final = r"""--database(?:-url)?[ =][^\s'"“]+"""
# `awa` before an option or a command, unless it ends a path or follows `python -m`.
_PROGRAM: Final = rf"(?<![\w./-])(?<!-m )awa(?= (?:--\w|(?:{'|'.join(_ALL_COMMANDS)})\b))"
# Only the first words of a command decide what it gets, so its true end needn't be found.
_WORD: Final = rf"{_DATABASE_OPTION}|MODULE:CLIENT|(?!{_PROGRAM})[\w-]+"
# The first two alternatives match text only to skip it.
_MENTION: Final = (
    rf"{_QUOTED}|{_DATABASE_OPTION}|{re.escape(PSQL)}|{_PROGRAM}(?P<words>(?: (?:{_WORD}))+)"
)
_NEEDS_NO_OPTION: Final = re.compile(r"[\w -]* --(?:database|embedded|help)\b")
_OFFERED: Final = re.compile(r"(?:^ *|: )awa ", re.MULTILINE)


class DatabaseChoice(NamedTuple):
    """The name of a fleet's database, and any other option that chose where a command runs."""

    member: str | None = None
    option: str = ""

    def added_to(self, command: Command) -> Command:
        """Return the command with the option that keeps it in this database, if it needs one."""
        if _NEEDS_NO_OPTION.match(str(command)) or command.is_any_of(*_NEED_FLEET):
            return command
        if command.is_any_of(*PER_DATABASE):
            if self.member is not None and not command.is_any_of(*_EVERYWHERE):
                return _inserted(command, f"--database {self.member}")
            return _inserted(command, self.option)
        for name in _PER_INSTALLATION:
            if command.is_any_of(name):
                return _inserted(command, self.option, position=len(name.split()))
        return command

    def psql(self) -> str:
        """Return the start of a `psql` command. The shell refuses it if the variable isn't set."""
        if self.member is None:
            return PSQL
        variable = "URL_OF_" + re.sub(r"\W", "_", self.member).upper()
        return f'psql "${{{variable}:?}}"'


NO_CHOICE: Final = DatabaseChoice()


class Spelling(NamedTuple):
    """The command with which the reader starts Awa."""

    prefix: str
    """Replaces `awa`."""
    option: str = ""
    """Chooses the installation of `awa dev`, in each command that has no database yet."""
    run_worker: str = ""
    """Replaces `RUN_WORKER`, if the reader has another command for that."""

    @classmethod
    def inherited(cls) -> Self | None:
        """Return the spelling that `awa dev` has passed on to this process, if any."""
        encoded = os.getenv(_SPELLING_VARIABLE)
        return cls(*json.loads(encoded)) if encoded else None

    def pass_on(self) -> None:
        """Use this spelling in the logs and the console of the processes that this one starts."""
        os.environ[_SPELLING_VARIABLE] = json.dumps(self)

    def apply(self, suggestion: Command | str, choice: DatabaseChoice = NO_CHOICE) -> str:
        """Complete a command, or those in a text. A second call changes nothing."""
        if isinstance(suggestion, Command):
            return self._spell(choice.added_to(suggestion))
        if "awa " not in suggestion and PSQL not in suggestion:
            return suggestion

        def complete(match: re.Match[str]) -> str:
            if match["words"]:
                return self.apply(Command(tuple(match["words"].split())), choice)
            return choice.psql() if match[0] == PSQL else match[0]

        # Skip the commands that have the prefix already, which may end with `awa`.
        pattern = _MENTION if self.prefix == "awa" else f"{re.escape(self.prefix)}|{_MENTION}"
        return re.sub(pattern, complete, suggestion)

    def _spell(self, command: Command) -> str:
        worker_words = len(RUN_WORKER.words)
        if self.run_worker and command.words[:worker_words] == RUN_WORKER.words:
            return " ".join((self.run_worker, *command.words[worker_words:]))
        if not _NEEDS_NO_OPTION.match(str(command)) and not command.is_any_of(*_WITHOUT_DATABASE):
            command = _inserted(command, self.option)
        return " ".join((self.prefix, *command.words))


PLAIN: Final = Spelling("awa")


@contextmanager
def respelling(apply: Callable[..., str]) -> Iterator[None]:
    """Let the terminal and the log use this `Spelling.apply` during the block."""
    respellers.append(apply)
    try:
        yield
    finally:
        respellers.pop()


def for_terminal(suggestion: Command | str, choice: DatabaseChoice = NO_CHOICE) -> str:
    """Return a command, or a text with commands, as the user of this terminal has to type it."""
    apply: Callable[..., str] = respellers[-1] if respellers else PLAIN.apply
    return apply(suggestion, choice)


def mark_quotations(text: str) -> str:
    """Mark the continued lines of quoted text. That text may itself contain quotation marks."""
    start, end = text.find("“"), text.rfind("”")
    return f"{text[:start]}{marked(text[start:end])}{text[end:]}" if 0 <= start < end else text


def terminal_lines(text: str, choice: DatabaseChoice) -> Iterator[tuple[str, bool]]:
    """Yield each line with its commands completed, and whether it may be wrapped."""
    text = mark_quotations(text)
    completed = for_terminal(text, choice)  # as a whole, because a quotation can span lines
    for written, line in zip_longest(text.split("\n"), completed.split("\n"), fillvalue=""):
        has_prefix = bool(respellers) and line != written
        yield line, not (has_prefix or offers_command(written))


def for_console(text: str, database: str | None = None) -> str:
    """Return a text with its commands completed, for the page of a fleet's `database` if given.

    Only the console of `awa dev` adds a prefix. Others are read on other machines, where this one's
    paths mean nothing. Values other than plain text, such as HTML, get no prefix either.
    """
    spelling = Spelling.inherited()
    if spelling and not hasattr(text, "__html__") and isinstance(text, str):
        return spelling.apply(text, DatabaseChoice(database))
    return for_database(text, database)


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


def offers_command(text: str) -> bool:
    """Return whether a text has a command to copy: after a colon, or on a line of its own.

    Such a text must not be wrapped. The command's first line alone could select more jobs.
    """
    return _OFFERED.search(text) is not None


def mentions_command(text: str) -> bool:
    """Return whether a text has a command anywhere, even in quotation marks."""
    return re.search(_PROGRAM, text) is not None


def for_database(text: str, name: str | None) -> str:
    """Return the text with its commands limited to one database of a fleet."""
    return text if name is None else PLAIN.apply(text, DatabaseChoice(name))


def in_document[T](document: T, rewrite: Callable[[str], str]) -> T:
    """Return a JSON document with its warnings and hints rewritten."""
    if not isinstance(document, Mapping):
        return document
    advice = {
        name: [rewrite(text) if isinstance(text, str) else text for text in texts]
        for name in _ADVICE_FIELDS
        if isinstance(texts := document.get(name), list)
    }
    return cast("T", {**document, **advice} if advice else document)


def _inserted(command: Command, option: str, position: int = 0) -> Command:
    """Return the command with an option that is quoted already, and may be empty."""
    if not option:
        return command
    return Command((*command.words[:position], option, *command.words[position:]))
