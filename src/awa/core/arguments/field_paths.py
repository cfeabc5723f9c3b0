"""Find the field that keeps a value from being stored, for an error message.

A place is a path such as `lines.0.price`, and empty for the whole value.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any, Final

import pydantic
from pydantic_core import from_json, to_json

from awa.core.arguments.details import parts_of

PLACE_MAX_LEVELS: Final = 20  # a value may contain itself
NAME_MAX_CHARS: Final = 100
REMOVED_MAX_FIELDS: Final = 200

_write = partial(to_json, bytes_mode="base64")


def at_place(place: str) -> str:
    """Return the end of a sentence that names a place."""
    return f" (at {place})" if place else ""


def place_of(is_faulty: Callable[..., bool], *values: Any) -> str:
    """Return the place of the innermost faulty part. `is_faulty` gets that part of each value."""
    return place_at(_faulty_path(is_faulty, values))


def _faulty_path(is_faulty: Callable[..., bool], values: tuple[Any, ...]) -> Iterator[object]:
    parts = [parts_of(value) for value in values]
    for key in parts[0]:
        if all(key in others for others in parts):
            inner = tuple(others[key] for others in parts)
            if is_faulty(*inner):
                yield key
                yield from _faulty_path(is_faulty, inner)
                return


def explained(problem: Exception, value: object, write: Callable[[Any], object] = _write) -> str:
    """Return an error's text with the place of the part for which `write` raises the same."""

    def fails_alike(part: object) -> bool:
        try:
            if not isinstance(part, Iterator):  # it may never end
                write(part)
        except (TypeError, ValueError) as other:
            return str(other) in str(problem)
        return False

    return f"{problem}{at_place(place_of(fails_alike, value))}"


def place_of_crash(problem: Exception, text: bytes | str, read: Callable[[bytes], object]) -> str:
    """Return the place in JSON whose validator has raised an error that pydantic doesn't locate.

    It reads smaller and smaller parts of the JSON, as long as they raise the same error.
    """
    document = from_json(text)

    def crashes_with(container: Any, parts: dict[Any, Any]) -> bool:
        container.clear()
        if type(container) is list:
            container.extend(parts.values())
        else:
            container.update(parts)
        try:
            read(to_json(document))
        except Exception as other:
            return type(other) is type(problem)
        return False

    return place_at(_crashing_path(document, crashes_with))


def _crashing_path(container: Any, crashes_with: Callable[[Any, Any], bool]) -> Iterator[object]:
    parts = parts_of(container)
    if not parts or crashes_with(container, {}):
        return
    for key, part in parts.items():
        if crashes_with(container, {key: part}):
            yield key
            yield from _crashing_path(part, crashes_with)
            return
    if len(parts) <= REMOVED_MAX_FIELDS:  # it takes several, such as a field and a union's tag
        for key in list(parts):
            if crashes_with(container, rest := {k: v for k, v in parts.items() if k != key}):
                parts = rest
        yield " or ".join(map(str, parts))


def place_at(path: Iterator[object]) -> str:
    """Return the place that these keys lead to."""
    names = []
    with suppress(Exception):  # a part that can't be inspected must not replace the first error
        for key in islice(path, PLACE_MAX_LEVELS):
            names.append(str(key)[:NAME_MAX_CHARS])  # noqa: PERF401 -- keeps the names so far
    return ".".join(names)


def path_in(document: Any, location: Sequence[str | int]) -> list[str]:
    """Return the keys of an error's location, which also names the members of unions."""
    path = []
    for part in location:
        keys = range(len(document)) if isinstance(document, list) else document
        if isinstance(keys, range | dict) and part in keys:
            path.append(str(part))
            document = document[part]
    return path


def forbidden_keys(problem: Exception) -> list[Sequence[str | int]]:
    """Return the locations of the keys that classes have refused, as with `extra="forbid"`."""
    errors = problem.errors() if isinstance(problem, pydantic.ValidationError) else []
    types = ("extra_forbidden", "unexpected_keyword_argument")
    return [error["loc"] for error in errors if error["type"] in types]
