"""Record the defaults that reading a value computes, such as a new id, for later replays."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial, reduce
from itertools import count
from operator import getitem
from typing import Any

from pydantic_core import from_json, to_json

from awa.core.arguments.details import details_of
from awa.core.arguments.signature import read_stored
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
    entries, document, recorded = replay.journal.entries, from_json(text), []
    keys = (f"{key}{OUTCOME}defaults{number}" for number in count(1))  # a deploy can add fields
    while (entry := entries.get(key := next(keys))) is not None:
        _add(document, from_json(entry.value or "[]"))
        recorded.append(entry.noted("details"))
    source = to_json(document) if recorded else text
    value, details, kept = reduce(restored, recorded, read(source)), {}, []
    write = partial(adapter.serializer.to_json, by_alias=True, round_trip=True, warnings=False)
    with suppress(ValueError):  # a default that JSON doesn't restore can't be kept
        if missing := list(_missing(document, from_json(write(value)), [])):
            _add(document, missing)
            if is_same(value, again := read(to_json(document))):
                details, kept = details_of(value, again), missing
    if private_of(value):
        again = reduce(restored, recorded, read(source))
        if private := differences(value, private_of(again)):
            details["private"] = private
    if kept or details:
        entry = Entry(key, "handled", value=to_json(kept), notes=as_notes(details=details))
        entries[key] = replay.new[key] = entry
    return value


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
        reduce(getitem, path, document).setdefault(name, part)
