"""Keep a suggested command in the database that the command line has chosen."""

import os
import re
import shlex
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from functools import partial
from typing import Final

from awa.core import logs
from awa.core.command import Command
from awa.core.errors import respellers
from awa.toolkit import hints
from awa.toolkit.cli.options import (
    ALL_DATABASES,
    URL_VARIABLES,
    Options,
    without_passwords,
)

INHERITED_URL: Final = "inherited"
"""The `--database-url` of a worker process that gets its database from its supervisor."""
_CHOICE_VARIABLE: Final = "_AWA_DATABASE_OPTION"
_PASSWORD: Final = re.compile(r":\*{3}(?=@)|(?:ssl)?password\s*=\s*\*{3}&?")
_chosen: Final = ContextVar("awa_chosen_database", default=hints.NO_CHOICE)


@contextmanager
def suggesting(options: Options) -> Iterator[None]:
    """Make `in_same_database` and the log repeat the choice of these options."""
    choice = hints.DatabaseChoice(options.member, shlex.join(_choice(options)))
    token = _chosen.set(choice)
    in_log: AbstractContextManager[None] = nullcontext()
    if choice != hints.NO_CHOICE and not hints.Spelling.inherited():  # which has its own option
        in_log = logs.adding_database(partial(hints.PLAIN.apply, choice=choice))
    try:
        with in_log:
            yield
    finally:
        _chosen.reset(token)


def as_started(options: Options) -> AbstractContextManager[None]:
    """Begin suggested commands with the words that start this program, during the block."""
    if respellers:  # manage.py has its own prefix
        return nullcontext()
    prefix = "awa" if options.as_json else hints.program_prefix(embedded=options.embedded)
    spelling = hints.Spelling.inherited() or hints.Spelling(prefix)
    return nullcontext() if spelling == hints.PLAIN else hints.respelling(spelling.apply)


def chosen_database(member: str | None = None) -> hints.DatabaseChoice:
    """Return the choice of the command line, narrowed to a `member` of the fleet if given."""
    choice = _chosen.get()
    return choice._replace(member=member) if member else choice


def in_same_database(text: str, database: str | None = None) -> str:
    """Return a text for JSON, whose commands get the chosen database but no prefix."""
    return hints.PLAIN.apply(text, chosen_database(database))


def typed(suggestion: Command | str, database: str | None = None) -> str:
    """Return a command, or a text with commands, with the prefix and the chosen database."""
    return hints.for_terminal(suggestion, chosen_database(database))


def pass_on() -> None:
    """Make the processes that this one starts with `INHERITED_URL` suggest the same database."""
    os.environ[_CHOICE_VARIABLE] = _chosen.get().option


def _choice(options: Options) -> list[str]:
    """Return the options that differ from the environment's database, without a password."""
    if respellers:  # manage.py chooses the database
        return []
    url = options.database_url
    default = next(filter(None, map(os.getenv, URL_VARIABLES)), None)
    if url == INHERITED_URL:
        return shlex.split(os.getenv(_CHOICE_VARIABLE, ""))
    if options.embedded:
        return ["--embedded"]
    if url is None or (url == default and not os.getenv("AWA_DATABASES")):
        return ["--database", ALL_DATABASES] if options.database == ALL_DATABASES else []
    hidden = without_passwords(f" {url}")
    return ["--database-url", _PASSWORD.sub("", hidden).strip()]
