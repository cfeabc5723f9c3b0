"""Narrow a search to the jobs that have one value, such as a tenant or a release."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime

from awa.core.errors import ValidationError
from awa.core.query.paths import FIELD_OF_SOURCE, METADATA_FIELDS, each_path
from awa.core.query.searching.search import Search, parse
from awa.core.query.searching.search_text import write
from awa.core.query.searching.search_words import word

Value = str | bool


def narrowed(text: str, by: str, value: Value | None) -> str | None:
    """Return the search for those jobs of a search that have this value of `by`.

    None if no search can express that, as for the jobs that have no value.
    """
    if value is None:
        return None
    now = datetime.now(UTC)
    with suppress(ValidationError):
        for candidate in _candidates(parse(text, now=now), by, value):
            with suppress(ValidationError):
                chips = parse(candidate, now=now).chips
                # A command line would take a leading -tag for an option.
                terms = sorted((chip.text for chip in chips), key=lambda term: term[0] == "-")
                return "".join(map(_visible, " ".join(dict.fromkeys(terms))))
    return None


def _candidates(search: Search, by: str, value: Value) -> Iterator[str]:
    sort, _, name = by.partition(":")
    if sort in ("tag", "tags"):
        yield f"{search.text} {word('tag', f'{name}:{value}' if name else value)}"
    elif sort in METADATA_FIELDS.values():
        field = FIELD_OF_SOURCE[sort]
        text = value if isinstance(value, str) else json.dumps(value)
        by_path = {listed["path"]: listed for listed in each_path(getattr(search.filter, field))}
        by_path[name] = {"path": name, "values": [text]}
        yield search.having(sort, write({field: list(by_path.values())}))
    elif sort != "arg":
        yield search.having(by, word(by, value))
    else:
        listed = search.filter.args_in
        # For `in:`, these two texts are the same as the booleans.
        is_text = isinstance(value, str) and value not in ("true", "false")
        if is_text and (listed is None or listed["path"] == name):
            with suppress(ValidationError):
                yield search.having("in", write({"args_in": {"path": name, "values": [value]}}))
        yield f"{search.text} {word('match', _predicate(name, value))}"


def as_match(path: str, values: list[str]) -> str:
    """Return the term `match:` for the values of `arg:`, which a search can have only once."""
    booleans = {"true": True, "false": False}
    forms: list[Value] = [*values, *(booleans[value] for value in values if value in booleans)]
    return word("match", " || ".join(_predicate(path, form) for form in forms))


def _predicate(path: str, value: Value) -> str:
    """Return a JSON path that compares an argument as `in:` does: 17 also matches "17"."""
    steps = "".join(map(_path_step, path.split(".")))
    forms = [json.dumps(value, ensure_ascii=False)]
    if isinstance(value, str) and re.fullmatch(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?", value):
        forms.append(value)
    return " || ".join(f"${steps} == {form}" for form in forms)


def _path_step(key: str) -> str:
    """Return one step of a JSON path: `[0]`, `.name` or `."first name"`."""
    if key.isascii() and key.isdecimal():
        return f"[{key}]"
    if key.isascii() and key.isidentifier():
        return f".{key}"
    return f".{json.dumps(key)}"


def _visible(character: str) -> str:
    """Escape a character that a terminal wouldn't show. It can only be inside of quotes."""
    return character if character.isprintable() else json.dumps(character)[1:-1]
