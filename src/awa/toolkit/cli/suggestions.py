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
from awa.core.errors import respelled, respellers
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
# The name of the fleet's database, and any other option that chose where the command runs.
_chosen: Final = ContextVar[tuple[str | None, str]]("awa_chosen_database", default=(None, ""))


@contextmanager
def suggesting(options: Options) -> Iterator[None]:
    """Make `in_same_database` and the log repeat the choice of these options."""
    option = shlex.join(_choice(options))
    token = _chosen.set((options.member, option))
    in_log: AbstractContextManager[None] = nullcontext()
    if (options.member or option) and not hints.Spelling.inherited():  # which has its own option
        in_log = logs.adding_database(partial(_in_database, options.member, option))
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
    return nullcontext() if spelling == hints.Spelling("awa") else hints.respelling(spelling.apply)


def in_same_database(text: str, database: str | None = None) -> str:
    """Return a text with the chosen database in its commands, or else this one of the fleet."""
    member, option = _chosen.get()
    return _in_database(database or member, option, text)


def typed(command: Command, database: str | None = None) -> str:
    """Return a command as the user of this terminal has to type it."""
    return respelled(in_same_database(str(command), database))


def pass_on() -> None:
    """Make the processes that this one starts with `INHERITED_URL` suggest the same database."""
    _, option = _chosen.get()
    os.environ[_CHOICE_VARIABLE] = option


def _in_database(member: str | None, option: str, text: str) -> str:
    return hints.with_option(hints.for_database(text, member), option)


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
