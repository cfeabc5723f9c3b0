"""The global options, which may be anywhere in the command line, and the database URL.

`awa job list --json` and `awa --json job list` are the same. Passwords are removed from everything
that is printed.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import TYPE_CHECKING, Final

import typer

from awa.core import lazy
from awa.core.db.urls import checked
from awa.core.errors import FieldProblem, ValidationError, no_database
from awa.core.logs import warn_if_exposed

if TYPE_CHECKING:
    from awa.core.fleet import config
    from awa.core.formats.files import File
else:
    File = lazy.name("awa.core.formats.files", "File")
    config = lazy.module("awa.core.fleet.config")

DEBUG_VARIABLE: Final = "AWA_DEBUG"

_FLAGS: Final = ("--json", "--embedded", "--debug", "--reveal")
_WITH_VALUE: Final = ("--database-url", "--database")
# -oFILE is an option with its value.
_NEGATED_TERM: Final = re.compile(r"-(?:operation|(?!o)[A-Za-z_]{2,}):")
ALL_DATABASES: Final = "all"
# Programs that parse a JSON log can't parse other lines, so this option implies --json.
_JSON_LOGS: Final = "--log-format json"


@dataclass(frozen=True, slots=True)
class Options:
    """The global options."""

    database_url: str | None = None
    embedded: bool = False
    as_json: bool = False
    debug: bool = False
    reveal: bool = False
    arguments: tuple[str, ...] = ()
    """The rest of the command line."""
    database: str | None = None
    """The name of a database of the fleet, or "all"."""

    @property
    def member(self) -> str | None:
        """The name of the database to which the command is limited."""
        return None if self.database == ALL_DATABASES else self.database


def take_options(arguments: Sequence[str]) -> tuple[Options, list[str]]:
    """Return the global options, and the command line without them. `--` ends the search."""
    values: dict[str, str] = {}
    rest: list[str] = []
    words = iter(arguments)
    for word in words:
        name, equals, value = word.partition("=")
        if word == "--":
            rest += [word, *words]
        elif word in _FLAGS:
            values[word] = ""
        elif name in _WITH_VALUE:
            value = value if equals else next(words, "")
            # No database has such a name, so a repeated option is refused instead of ignored.
            repeated = name == "--database" and values.get(name, value) != value
            values[name] = f"{values[name]} {value}" if repeated else value
        else:  # with a space, the parser doesn't take a search for the option -t
            rest.append(f" {word}" if _NEGATED_TERM.match(word) else word)
    as_json = "--json" in values or _JSON_LOGS in " ".join(rest).replace("=", " ")
    return Options(
        database_url=values.get("--database-url"),
        database=values.get("--database"),
        embedded="--embedded" in values,
        as_json=as_json,
        debug="--debug" in values or bool(os.environ.get(DEBUG_VARIABLE)),
        reveal="--reveal" in values,
    ), rest


def check_options(options: Options) -> None:
    """Raise an error for contradictory options."""
    if options.database_url == "":
        raise ValidationError("--database-url has no value")
    if options.database is not None and (options.database_url or options.embedded):
        raise ValidationError(
            "--database can't be combined with --database-url or --embedded",
            hint="use only one of them",
        )
    if options.database_url and options.embedded:
        raise ValidationError(
            "--database-url can't be combined with --embedded",
            hint="use only one of them",
        )


def options_of(context: typer.Context) -> Options:
    """Return the global options of this run."""
    options = context.find_object(Options)
    assert options is not None, "main() gives every command its options"
    return options


def given_values(context: typer.Context, name: str) -> set[str]:
    """Return all values that the command line gives an option. Only the last one takes effect."""
    words = options_of(context).arguments
    pairs = [*pairwise(words), *(word.partition("=")[::2] for word in words if "=" in word)]
    return {value for word, value in pairs if word == name}


def refuse_repeated(context: typer.Context, *names: str) -> None:
    """Raise an error if an option that selects jobs has two values. Only the last would count."""
    for name in names:
        values = given_values(context, name)
        if len(values) > 1:
            message = f"{name} is given {len(values)} times, but takes only one value"
            raise ValidationError(message, fields=(FieldProblem(name.lstrip("-"), message),))


URL_VARIABLES: Final = ("AWA_DATABASE_URL", "DATABASE_URL")

_URL_PASSWORD: Final = re.compile(
    r"(?P<before>\b[a-z][a-z0-9+.-]*://[^\s:@/?#]*:)(?!password@)[^\s/?#]*(?=@)"
)
_QUERY_PASSWORD: Final = re.compile(
    r"(?P<before>[?&\s](?:ssl)?password\s*=\s*)('[^']*'|[^\s&'\"]+)"
)


def find_url(explicit_url: str | None) -> str:
    """Return the database URL. Raises NoDatabase."""
    if url := explicit_url or _from_environment():
        return checked(url)
    if not (url := _from_context_file()):
        raise no_database()
    try:
        return checked(url)
    except ValidationError as error:
        raise File(str(config.context_file()), "database_url").blamed(error) from None


def find_fleet(options: Options) -> dict[str, str] | None:
    """Return the URLs of the selected databases of the fleet, or None without a fleet."""
    if options.database_url or options.embedded:
        return None
    urls = config.from_environment()
    if not urls and (options.database is not None or not _from_environment()):
        urls = config.from_context_file()
    if not urls and options.database is not None:
        raise ValidationError(
            "--database selects a database of a fleet, but no fleet is configured",
            hint='use --database-url, or set: AWA_DATABASES="eu=postgresql://… us=postgresql://…"',
        )
    if urls and options.member is not None:
        urls = {options.member: config.choose(urls, options.member)}
    return {name: checked(url) for name, url in urls.items()} if urls else None


def warn_if_password_is_exposed(options: Options) -> None:
    """Log a warning if the database password comes from a file that others can read."""
    if options.database_url or options.embedded or _from_environment() or config.from_environment():
        return
    path = config.context_file()
    url = _from_context_file()
    urls = " ".join((url or "", *(config.from_context_file() or {}).values()))
    if path and without_passwords(urls) != urls:
        warn_if_exposed(path, "the database password")


def without_passwords(text: str) -> str:
    """Replace each password in URLs and connection strings by ***."""
    text = _URL_PASSWORD.sub(r"\g<before>***", text)
    return _QUERY_PASSWORD.sub(r"\g<before>***", text)


def _from_environment() -> str | None:
    return next((os.environ[name] for name in URL_VARIABLES if os.environ.get(name)), None)


def _from_context_file() -> str | None:
    path = config.context_file()
    url = config.read_context().get("database_url")
    if url is not None and not isinstance(url, str):
        raise ValidationError(f"database_url in {path} is {url!r}, not a string")
    return url and url.strip()
