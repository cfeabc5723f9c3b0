"""Check database URLs, and translate those that were written for other libraries.

libpq's errors repeat the URL with its password, so they are neither quoted nor chained.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote

from awa.core import lazy
from awa.core.errors import FieldProblem, ValidationError, nearest

if TYPE_CHECKING:
    import psycopg
    from psycopg.conninfo import conninfo_to_dict
else:
    psycopg = lazy.module("psycopg")
    conninfo_to_dict = lazy.name("psycopg.conninfo", "conninfo_to_dict")

_SCHEME: Final = re.compile(r"([a-z][a-z0-9+.:_-]*)://", re.IGNORECASE)
_POSTGRESQL: Final = re.compile(r"(jdbc:)?(postgres|postgresql|postgis)(\+\w+)?", re.IGNORECASE)
# As in libpq, a question mark before the @ belongs to the password.
_QUERY: Final = re.compile(r"((?:[^@/]*@)?[^?]*)\??(.*)", re.DOTALL)
_CUT_PASSWORD: Final = re.compile(r"[^@/:\[]*:(?![\d]+,|\d*/[^?]*\?[^@]*=)[^@/]*/.*@")
# Certainly valid, so that creating a client needn't load the driver.
_PLAIN: Final = re.compile(
    r"postgres(ql)?://([\w.-]+(:([\w.~-]|%[2-7][0-9A-F])*)?@)?[\w.-]*(:[0-9]+)?/[\w.-]*"
    r"(\?sslmode=(verify-)?[a-z]+)?",
    re.ASCII,
)
_SSL_MODES: Final = {"false": "disable", "0": "disable"} | dict.fromkeys(
    ["true", "1", "no-verify"], "require"
)
# Prisma's and Supabase's. Awa has its own pool and schema, and notices a pooler by itself.
_IGNORED: Final = re.compile(r"(pgbouncer|supa|connection_limit|pool_timeout)(=.*)?|schema=public")
_EXAMPLE: Final = "expected postgresql://user:password@host:5432/database"


def checked(url: str, subject: str = "the database URL") -> str:
    """Return a URL or connection string as libpq accepts it.

    Raises ValidationError, whose message calls the URL `subject`.
    """
    url = url.strip()
    return url if _PLAIN.fullmatch(url) else _parsed(url, subject)


def _parsed(url: str, subject: str) -> str:
    if scheme := _SCHEME.match(url):
        if not _POSTGRESQL.fullmatch(scheme[1]):
            raise _invalid(f"{subject} must start with postgresql://, not {scheme[0]}")
        parts = _QUERY.fullmatch(url, scheme.end())
        assert parts is not None
        if _CUT_PASSWORD.match(url, scheme.end()):
            raise _invalid(f"{subject} is invalid", "write / in a password as %2F")
        pairs = (_parameter(pair, parts[2], subject) for pair in parts[2].split("&"))
        query = "&".join(filter(None, pairs))
        start = "postgres://" if scheme[0] == "postgres://" else "postgresql://"
        url = f"{start}{parts[1]}{'?' if query else ''}{query}"
    params: dict[str, Any] | None = None
    with suppress(psycopg.ProgrammingError, UnicodeError):
        params = conninfo_to_dict(url)
    if params is None:
        raise _invalid(f"{subject} is invalid")
    # Connection errors name the host and the port, which would contain a part of the password.
    hosts = params.get("host", "").split(",")
    if any("@" in host[1:] and host[0] != "/" for host in hosts):
        raise _invalid(f"{subject} is invalid", "write @ in a password as %40")
    if not re.fullmatch(r"[\d\s,]*", params.get("port", "")):
        raise _invalid(f"the port of {subject} isn't a number")
    return url


def _parameter(text: str, query: str, subject: str) -> str:
    """Return a parameter of the query as libpq names it, or nothing if it isn't needed."""
    name, equals, value = text.partition("=")
    name = unquote(name)
    if name in ("ssl", "sslmode"):
        return f"sslmode={_SSL_MODES.get(value.lower(), value)}"
    if _IGNORED.fullmatch(text):
        return ""
    known = [option.keyword.decode() for option in psycopg.pq.Conninfo.get_defaults()]
    # With an @, the text may be the end of a password.
    if equals and name not in (*known, "requiressl") and "@" not in text:
        if "password=" in unquote(query[: query.rindex(text)]):  # it may be a part of that
            message = f"{subject} has an unknown parameter after the password"
            raise _invalid(message, "write & in a password as %26")
        close = nearest(name, known)
        raise _invalid(
            f"{subject} has the unknown parameter {name!r}",
            f"did you mean {close!r}?" if close else "remove it; Awa accepts libpq's parameters",
        )
    return text


def _invalid(message: str, hint: str = _EXAMPLE) -> ValidationError:
    return ValidationError(message, hint=hint, fields=(FieldProblem("database_url", message),))
