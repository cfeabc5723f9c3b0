"""Keep a suggested command in the database that it was suggested for."""

import os
import re
import shlex
from typing import Final

import typer

from awa.core.errors import respellers
from awa.toolkit.cli.options import URL_VARIABLES, options_of, without_passwords

_PASSWORD: Final = re.compile(r":\*{3}(?=@)|(?:ssl)?password\s*=\s*\*{3}&?")


def same_database(context: typer.Context) -> list[str]:
    """Return the options that chose the database, without its password.

    `Output` adds the name of a fleet's database by itself.
    """
    if respellers:  # manage.py chooses the database
        return []
    options = options_of(context)
    url, default = options.database_url, next(filter(None, map(os.getenv, URL_VARIABLES)), None)
    if options.embedded:
        return ["--embedded"]
    if url is None or (url == default and not os.getenv("AWA_DATABASES")):
        return [] if options.database != "all" else ["--database", "all"]
    hidden = without_passwords(f" {url}")
    return ["--database-url", _PASSWORD.sub("", hidden).strip()]


def command(context: typer.Context, *words: str) -> str:
    """Return a command line for the shell."""
    return shlex.join(["awa", *words, *same_database(context)])
