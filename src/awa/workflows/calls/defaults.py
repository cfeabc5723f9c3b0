"""Record the defaults that reading a value computes, such as a new id, for later replays."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial, reduce
from itertools import count
from operator import getitem
from typing import Any

from pydantic_core import from_json, to_json

from awa.core.arguments.details import Details, details_of
from awa.core.arguments.signature import read_stored
from awa.core.arguments.unset import without_constant_defaults
from awa.workflows.journal import OUTCOME, Entry, as_notes
from awa.workflows.replay.state import Replay
from awa.workflows.values.exact import is_same
from awa.workflows.values.private_attributes import differences, private_of, restored
from awa.workflows.values.storing import Reader, argument_annotation

Read = Callable[[str | bytes], Any]


def with_defaults(replay: Replay, key: str, reader: Reader, text: str | bytes, read: Read) -> Any:
    """Return the value of a call as `read` returns it. Raises ValueError."""
    if not reader.annotation.has_factories:
        return read(text)
    return _read(replay, key, text, read, reader.adapter)


def keep_arguments(replay: Replay, text: str | bytes) -> None:
    """Give a workflow's arguments the defaults of its first replay. SQL and HTTP leave them out."""
    signature = replay.workflow.signature
    if argument_annotation(signature).has_factories:
        read = partial(read_stored, signature.decode, signature.write, metadata=replay.job.metadata)
        replay.job.args.update(_read(replay, "#args", text, read, signature._adapter))


def _read(replay: Replay, key: str, text: str | bytes, read: Read, adapter: Any) -> Any:
    entries = replay.journal.entries
    document = from_json(text)
    recorded = []
    keys = (f"{key}{OUTCOME}defaults{number}" for number in count(1))  # a deploy can add fields
    while (entry := entries.get(key := next(keys))) is not None:
        _add(document, from_json(entry.value or "[]"))
        recorded.append(entry.noted("details"))
    source = to_json(document) if recorded else text
    value = reduce(restored, recorded, read(source))
    defaults, details = _defaults_to_keep(value, source, read, adapter)
    if private_of(value):
        again = reduce(restored, recorded, read(source))
        if private := differences(value, private_of(again)):
            details["private"] = private
    if defaults or details:
        entry = Entry(key, "handled", value=to_json(defaults), notes=as_notes(details=details))
        entries[key] = replay.new[key] = entry
    return value


def _defaults_to_keep(
    value: object, source: str | bytes, read: Read, adapter: Any
) -> tuple[list[Any], Details]:
    """Return what to add to the JSON so that it is read as this value again, and the details."""
    for complete in _stored_forms(value, adapter):
        document = from_json(source)
        if not (missing := list(_missing(document, complete, []))):
            break
        _add(document, missing)
        with suppress(Exception):  # a default that a validator rejects can't be kept
            if is_same(value, again := read(to_json(document))):
                return missing, details_of(value, again)
    return [], {}


def _stored_forms(value: object, adapter: Any) -> Iterator[Any]:
    """Yield the parsed JSON of a value with all defaults, and then with the computed defaults."""
    try:
        text = adapter.serializer.to_json(value, by_alias=True, round_trip=True, warnings=False)
    except ValueError:  # a default has no JSON form
        return
    yield from_json(text)
    yield without_constant_defaults(value, from_json(text))


def _missing(stored: Any, complete: Any, path: list[Any]) -> Iterator[tuple[list[Any], Any]]:
    """Yield the path and the value of each key that the stored JSON lacks."""
    if type(stored) is type(complete) is list:
        for index, pair in enumerate(zip(stored, complete, strict=False)):
            yield from _missing(*pair, [*path, index])
    elif type(stored) is type(complete) is dict:
        for name, part in complete.items():
            if name in stored:
                yield from _missing(stored[name], part, [*path, name])
            else:
                yield [*path, name], part


def _add(document: Any, missing: list[Any]) -> None:
    for (*path, name), part in missing:
        with suppress(LookupError):  # an edit has removed the argument
            reduce(getitem, path, document).setdefault(name, part)
