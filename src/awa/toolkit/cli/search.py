"""The search language on the command line, and the completion of queues and kinds."""

import asyncio
import os
import re
import shlex
from datetime import UTC, datetime
from functools import partial
from typing import Annotated, Final

import typer

from awa.core.errors import AwaError
from awa.core.query.advising.search_values import (
    FIELD_MEANINGS,
    FIXED_VALUES,
    STORED_FIELDS,
    stored_values,
)
from awa.core.query.filter import JobFilter
from awa.core.query.searching import search
from awa.core.query.searching.search_words import quoted
from awa.toolkit.cli.options import find_fleet, find_url, options_of, take_options
from awa.toolkit.cli.output import about_input
from awa.toolkit.cli.session import connections, hiding_secrets
from awa.toolkit.cli.values import checked_object, wrong

COMPLETION_MAX_S: Final = 2.0


class _Replacement(str):
    """A completion that typer keeps although it doesn't start with the word before the cursor."""

    __slots__ = ()

    def startswith(self, *_: object) -> bool:
        return True


def complete_queue(incomplete: str) -> list[str]:
    """Return the queues that start with a text."""
    return [name for name in _known("queue") if name.startswith(incomplete)]


def complete_kind(incomplete: str) -> list[str]:
    """Return the kinds that start with a text."""
    return [name for name in _known("kind") if name.startswith(incomplete)]


def complete_search(incomplete: str) -> list[str]:
    """Complete the last term of a search."""
    # Outside quotes, bash splits `kind:se` into three words, and replaces only the last.
    split = re.search(r"(\w+)\n:(?:\n(.*))?$", "\n".join(_typed_words()))
    if split:
        return [
            _Replacement(value) for value in _values(split[1]) if value.startswith(split[2] or "")
        ]
    earlier, space, term = incomplete.rpartition(" ")
    name, colon, _ = term.partition(":")
    negation = "-" if term.startswith("-") else ""
    fields = [f"{negation}{field}:" for field in FIELD_MEANINGS]
    terms = [f"{name}:{value}" for value in _values(name)] if colon else fields
    return [earlier + space + candidate for candidate in terms if candidate.startswith(term)]


def _values(term: str) -> list[str]:
    term = term.removeprefix("-")
    if term in STORED_FIELDS:
        return [quoted(name) for name in _known(term)]
    return [value for value in FIXED_VALUES.get(term, ()) if shlex.quote(value) == value]


def _typed_words() -> list[str]:
    """Return the words up to the cursor, as the completion scripts pass them."""
    if "COMP_CWORD" in os.environ:
        return os.environ["COMP_WORDS"].split("\n")[: int(os.environ["COMP_CWORD"]) + 1]
    return os.environ.get("_TYPER_COMPLETE_ARGS", "").split()


def _known(noun: str) -> list[str]:
    """Return the values of a field. An error would garble the prompt, so it means none."""
    options, _ = take_options(_typed_words())

    async def read() -> list[str]:
        urls = find_fleet(options) or {"": find_url(options.database_url)}
        async with asyncio.timeout(COMPLETION_MAX_S):
            with hiding_secrets():
                return await stored_values(connections(urls), noun)

    try:
        names = [] if options.embedded else asyncio.run(read())
    except AwaError, TimeoutError:
        return []
    # The shell inserts a completion without quoting it.
    return sorted(name for name in names if shlex.quote(name) == name)


SearchWords = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="[SEARCH]",
        help="The jobs, such as 'kind:send_invoice age:>1h'.",
        autocompletion=complete_search,
        show_default=False,
    ),
]


def read_search(context: typer.Context, words: list[str] | None) -> JobFilter:
    """Return the filter of a command that only reads jobs, and warn about its times."""
    parsed = search.parse(_joined(words or []), now=datetime.now(UTC))
    warnings = parsed.warnings(zone=None)
    context.call_on_close(partial(about_input.reset, about_input.set(warnings)))
    for warning in () if options_of(context).as_json else warnings:
        typer.secho(warning, err=True, fg="yellow")  # an export may be writing to stdout
    return parsed.filter


def read_filter(words: list[str] | None, as_json: str | None = None) -> JobFilter:
    """Return the filter of an operation or a rule: `--filter`, or a search with one reading."""
    if as_json is not None:
        if words:
            raise wrong("--filter", "--filter can't be combined with a search")
        return checked_object(as_json, "--filter", JobFilter.model_fields, JobFilter.parse)
    parsed = search.parse_for_change(_joined(words or []), now=datetime.now(UTC))
    parsed.refuse_bare_times(zone=None)  # options such as --run-at are in local time
    return parsed.filter


def _joined(words: list[str]) -> str:
    """Return a search, which is one argument or one for each term."""
    if len(words) > 1 and any(" " in word.strip() for word in words):
        hint = """put the whole search in single quotes: 'queue:email error:"timed out"'"""
        raise wrong("SEARCH", "the search is partly quoted, so its terms are unclear", hint)
    return " ".join(words)
