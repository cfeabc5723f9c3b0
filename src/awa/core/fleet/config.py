"""Read the databases of a fleet from the environment or the context file.

Errors never repeat a value, because a misplaced URL may contain a password.
"""

import json
import os
import re
import tomllib
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from stat import S_ISREG, S_IWOTH
from typing import Any, Final

from awa.core.db.urls import checked
from awa.core.errors import ValidationError, invalid_field, suggestion
from awa.core.formats.files import File, with_known_names
from awa.core.logs import NAME, Log

DATABASES_VARIABLE: Final = "AWA_DATABASES"
CONTEXT_VARIABLE: Final = "AWA_CONTEXT"
PROJECT_CONTEXT: Final = Path(".awa/context.toml")
USER_CONTEXT: Final = Path("~/.config/awa/context.toml")
FLEET_MAX_DATABASES: Final = 32
CONTEXT_MAX_CHARS: Final = 1_000_000
_CONTEXT_KEYS: Final = ("database_url", "databases")

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")
# A URL with several hosts contains commas too.
_SEPARATOR: Final = re.compile(r"[\s,;]+(?=[^\s,;=]+=[\w+:]+://)|[,;]*\s+")
_EXAMPLE: Final = 'expected AWA_DATABASES="eu=postgresql://… us=postgresql://…"'


def configured_databases() -> dict[str, str] | None:
    """Return the URL of each database by name, or None if no fleet is configured."""
    return from_environment() or from_context_file()


def from_environment() -> dict[str, str] | None:
    """Return the databases of AWA_DATABASES: `name=URL` pairs, or a JSON object."""
    text = os.environ.get(DATABASES_VARIABLE, "").strip(" \t\r\n,;")
    if not text:
        return None
    pairs: list[Any]
    if text.startswith("{"):
        try:
            pairs = json.loads(text, object_pairs_hook=list)
        except ValueError:
            raise invalid_field(DATABASES_VARIABLE, "is not valid JSON", hint=_EXAMPLE) from None
    else:
        pairs = [entry.partition("=")[::2] for entry in _SEPARATOR.split(text)]
        if not all("://" in url for _, url in pairs):
            raise invalid_field(DATABASES_VARIABLE, "an entry isn't name=URL", hint=_EXAMPLE)
    return check_databases(pairs, DATABASES_VARIABLE)


def from_context_file() -> dict[str, str] | None:
    """Return the table `[databases]` of the context file."""
    databases = read_context().get("databases")
    if databases is None:
        return None
    field = f"databases in {context_file()}"
    if not isinstance(databases, dict):
        raise invalid_field(field, 'expected a table with lines such as eu = "postgresql://…"')
    return check_databases(databases.items(), field)


def read_context() -> dict[str, Any]:
    """Return the contents of the context file, if there is one."""
    path = context_file()
    if path is None:
        return {}
    return _parsed(path, _text(path) if path.is_file() else _text_of_pipe(path))


def _file(path: Path) -> File:
    return File(path, CONTEXT_VARIABLE, name=f"the context file {path}")


def _text(path: Path) -> str:
    return _file(path).text(CONTEXT_MAX_CHARS)


_text_of_pipe: Final = cache(_text)  # it can be read only once


@cache
def _parsed(path: Path, text: str) -> dict[str, Any]:
    """Parse a context file. A command reads it several times, but warns only once."""
    try:
        context = with_known_names(tomllib.loads(text), _CONTEXT_KEYS)
    except ValidationError as error:
        raise _file(path).blamed(error) from None
    except (ValueError, RecursionError) as error:
        hint = 'expected database_url = "postgresql://…", or a table [databases]'
        raise _file(path).error(f"it is not TOML: {error}", hint=hint) from None
    if not context:
        Log(NAME).warning("there are no settings in the context file %s", path)
    for key in context:
        if key not in _CONTEXT_KEYS:
            name = repr(key) if _NAME.fullmatch(key) else "a key"
            Log(NAME).warning("%s in %s is ignored; %s", name, path, suggestion(key, _CONTEXT_KEYS))
    return context


def context_file() -> Path | None:
    """Return the file of AWA_CONTEXT, the nearest .awa/context.toml, or the user's own file."""
    named = os.environ.get(CONTEXT_VARIABLE)
    if named:
        return Path(named)
    nearest = next(filter(_may_exist, _context_places()), None)
    if nearest and _is_planted(nearest.parent):
        raise ValidationError(
            f"{nearest.parent} belongs to another user, in a folder that everyone can write to",
            hint=f"if you trust it, set {CONTEXT_VARIABLE}={nearest}",
        )
    return nearest


def _context_places() -> list[Path]:
    places: list[Path] = []
    with suppress(OSError):  # the current folder has been deleted
        here = Path.cwd()
        places += [folder / PROJECT_CONTEXT for folder in (here, *here.parents)]
    with suppress(RuntimeError):  # the user has no home folder
        places.append(USER_CONTEXT.expanduser())
    return places


def _may_exist(path: Path) -> bool:
    """Return whether there is such a file, or Awa's folder for it exists but is locked.

    Skipping a locked `.awa` could select the database of another context file.
    """
    try:
        return S_ISREG(path.stat().st_mode)
    except OSError as error:
        return isinstance(error, PermissionError) and os.path.isdir(path.parent)  # noqa: PTH112


def _is_planted(folder: Path) -> bool:
    """Return whether any user could have created it, to send our jobs to their own database."""
    # Windows has no user ids.
    is_foreign = hasattr(os, "geteuid") and folder.lstat().st_uid not in (0, os.geteuid())
    return is_foreign and bool(folder.parent.stat().st_mode & S_IWOTH)


def check_databases[T](pairs: Iterable[tuple[object, T]], field: str) -> dict[str, T | str]:
    """Return each URL, or function for one, by name. Raises ValidationError."""
    urls: dict[str, T | str] = {}
    for name, url in pairs:
        if not isinstance(name, str) or not _NAME.fullmatch(name):
            raise invalid_field(
                field,
                f"the name of database {len(urls) + 1} is invalid",
                hint="use up to 63 letters, digits, dots, hyphens and underscores",
            )
        if name == "all":
            raise invalid_field(field, "the name all is reserved for the whole fleet")
        if name in urls:
            raise invalid_field(field, f"{name} is given more than once")
        urls[name] = url if callable(url) else _checked_url(name, url, field)
    if not 1 <= len(urls) <= FLEET_MAX_DATABASES:
        raise invalid_field(
            field, f"expected 1 to {FLEET_MAX_DATABASES} databases, got {len(urls)}"
        )
    return urls


def _checked_url(name: str, url: object, field: str) -> str:
    if not isinstance(url, str) or not url.strip():
        raise invalid_field(field, f"{name} needs a URL such as postgresql://host/database")
    try:
        checked(url, f"the URL of {name}")
    except ValidationError as error:
        raise invalid_field(field, error.message, hint=error.hint) from None
    return url.strip()


def choose[T](databases: Mapping[str, T], name: object) -> T:
    """Return the entry of a database. Raises ValidationError for an unknown name."""
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise invalid_field("database", f"expected one of the names {', '.join(databases)}")
    if name not in databases:
        raise invalid_field(
            "database", f"{name!r} isn't in the fleet; {suggestion(name, databases)}"
        )
    return databases[name]
