"""Record how a step changes its arguments, and change them alike in the replays that skip it."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from functools import cached_property
from typing import Any, Final

from awa.core.arguments.details import fields_of, is_model, with_part
from awa.core.job import Job
from awa.workflows.private import differences, private_of, put_private
from awa.workflows.typed import typed_if_exact, untyped
from awa.workflows.unreached import Unavailable
from awa.workflows.values import digest_of

_SCALARS: Final = frozenset({str, int, float, bool, bytes, type(None)})
_ABSENT: Final = object()
_MOVED: Final = "(moved)"  # in place of a class, it precedes where a member was before


class Snapshot:
    """The members of all lists, dicts, sets, dataclasses and models in a value, by their path."""

    def __init__(self, value: object) -> None:
        self._value, self._private = value, private_of(value)
        self._held = {path: held for path, *held in _containers(value, (), ())}

    def changes(self) -> list[Any]:
        """Return for each changed container its path, the removed keys, and the new members.

        A member that can't be stored is null. Raises ValueError for such a key. Private attributes
        come last, without a path.
        """
        changes: list[Any] = []
        for path, (container, before) in self._held.items():
            now = _members(container) or {}
            removed = [_typed_key(key) for key in before if key not in now]
            added = [
                [_typed_key(key), self._stored(member)]
                for key, member in now.items()
                if not _is_unchanged(before.get(key, _ABSENT), member)
            ]
            if removed or added:
                changes.append([path, removed, added])
        if private := differences(self._value, self._private):
            changes.append([None, [], private])
        return changes

    def apply(self, changes: list[Any], lost: Callable[[], object]) -> None:
        """Repeat changes, except where another branch has made its own since the snapshot.

        Raises ValueError.
        """
        for path, removed, added in changes:
            if path is None:
                put_private(self._value, added)
                continue
            if (held := self._held.get(tuple(path))) is None:
                raise ValueError("its arguments lack an object that it has changed")
            container, before = held
            now = _members(container) or {}
            for key in reversed([untyped(key) for key in removed]):
                if key in now and _is_unchanged(before.get(key, _ABSENT), now[key]):
                    _remove(container, key)
            for typed_key, member in added:
                key = untyped(typed_key)
                if isinstance(container, list | deque):  # a step that ends later has these members
                    container.extend(lost() for _ in range(len(container), key))
                current = now.get(key, _ABSENT)
                if type(current) is Unavailable or _is_unchanged(before.get(key, _ABSENT), current):
                    _put(container, key, lost() if member is None else self._read(member))

    @cached_property
    def _places(self) -> dict[int, tuple[Any, Any]]:
        return {
            id(member): (path, key)
            for path, (_, before) in self._held.items()
            for key, member in before.items()
            if type(member) not in _SCALARS and type(key) in (str, int)
        }

    def _stored(self, member: object) -> Any:
        """Return a member's JSON value. One that has only moved has to stay the same object."""
        place = self._places.get(id(member))
        return typed_if_exact(member) if place is None else [_MOVED, place]

    def _read(self, stored: list[Any]) -> Any:
        if stored[0] != _MOVED:
            return untyped(stored)
        path, key = stored[1]
        if (held := self._held.get(tuple(path))) is None or key not in held[1]:
            raise ValueError("its arguments lack an object that it has moved")
        return held[1][key]


def _members(value: Any) -> dict[Any, Any] | None:
    if isinstance(value, dict):
        return dict(value)
    if isinstance(value, list | tuple | deque):
        return dict(enumerate(value))
    if isinstance(value, set):
        return dict.fromkeys(value)
    return None if isinstance(value, Job) else fields_of(value)


def _containers(value: Any, path: tuple[Any, ...], around: tuple[int, ...]) -> Iterator[Any]:
    if id(value) in around or (members := _members(value)) is None:
        return
    if not isinstance(value, tuple):
        yield path, value, members
    for key, member in members.items():
        if type(member) not in _SCALARS:
            name = key if type(key) in (str, int) else digest_of(key).hex()
            yield from _containers(member, (*path, name), (*around, id(value)))


def _is_unchanged(before: object, now: object) -> bool:
    return before is now or (type(before) is type(now) in _SCALARS and before == now)


def _typed_key(key: object) -> Any:
    if (typed := typed_if_exact(key)) is None:
        raise ValueError(f"a key of type {type(key).__name__} has no JSON form")
    return typed


def _remove(container: Any, key: Any) -> None:
    if isinstance(container, set):
        container.discard(key)
    else:
        del (container.model_extra if is_model(container) else container)[key]


def _put(container: Any, key: Any, member: object) -> None:
    if isinstance(container, set):
        container.add(key)
    elif isinstance(container, list | deque) and key >= len(container):
        container.append(member)
    else:
        with_part(container, key, member)
        if is_model(container):
            container.model_fields_set.add(key)
