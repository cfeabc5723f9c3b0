"""Record how a step changes its arguments, and repeat the changes in later replays."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from types import CellType
from typing import Any, ClassVar, Final, TypeAlias

from awa.core.arguments.details import fields_of, is_model, with_part
from awa.core.job import Job
from awa.core.support.objects import DICTS
from awa.workflows.values.private_attributes import Private, differences, private_of, put_private
from awa.workflows.values.storing import digest_of
from awa.workflows.values.typed import typed_if_exact, untyped

# Maps a container's id and a key to the id of the entry that last changed it, the member that it
# stored, and the container itself. The reference prevents Python from reusing the container's id.
Repeated: TypeAlias = dict[tuple[int, Any], tuple[int, object, object]]
_Path: TypeAlias = tuple[Any, ...]

_SCALARS: Final = frozenset({str, int, float, bool, bytes, type(None)})
_ABSENT: Final = object()
_NEW: Final = "+"  # begins the path of an object that the step has made


class Snapshot:
    """The members of all lists, dicts, sets, dataclasses and models in a value, by their path.

    `is_as_called` is false if another branch has changed the value. A replay then has different
    paths.
    """

    has_private: ClassVar[bool] = True

    def __init__(self, value: object, *, is_as_called: bool = True) -> None:
        self._value = value
        self._private: Private = {}
        if self.has_private:
            self._private = private_of(value, of_dataclasses=False)
        self._objects = {path: held for path, *held in self._walk(value, (), ())}
        self._is_as_called = is_as_called
        self._noted_by_others: dict[int, dict[Any, None]] = {}  # keys, by their container's id

    def objects(self) -> dict[int, object]:
        """Return the objects in the value, by their ids."""
        return {id(held): held for held, _ in self._objects.values()}

    def _walk(self, value: Any, path: _Path, around: tuple[int, ...]) -> Iterator[Any]:
        """Yield each object in a value with its path and, if it is a container, its members."""
        if type(value) in _SCALARS or id(value) in around:
            return
        yield path, value, (members := self._members(value))
        for key, member in (members or {}).items():
            if type(member) not in _SCALARS:
                yield from self._walk(member, (*path, _name(key)), (*around, id(value)))

    def _members(self, value: Any) -> dict[Any, Any] | None:
        return members_of(value)

    def _counts(self, container: Any, key: Any) -> bool:
        return True

    def _changed_keys(self, container: Any, before: dict[Any, Any]) -> dict[Any, None]:
        now = self._members(container) or {}
        return dict.fromkeys(
            key
            for key in before | now
            if not _is_unchanged(before.get(key, _ABSENT), now.get(key, _ABSENT))
            and self._counts(container, key)
        )

    def changes(self, others: Iterable[Snapshot] = ()) -> list[Any]:
        """Return for each changed container its path, the removed keys, and the new members.

        `others` belong to steps that still run. These changes may be theirs and may not last, so
        they record the same keys. Raises ValueError for a key that can't be stored. Private
        attributes come last, without a path.
        """
        changes: list[Any] = []
        others = list(others)
        paths = {id(held): path for path, (held, _) in self._objects.items()}
        for path, (container, before) in self._objects.items():
            if before is None or isinstance(container, tuple):
                continue
            changed = self._changed_keys(container, before)
            for other in others if changed else ():
                other._noted_by_others.setdefault(id(container), {}).update(changed)
            if keys := changed | self._noted_by_others.get(id(container), {}):
                now = self._members(container) or {}
                removed = [_typed_key(key) for key in keys if key not in now]
                added = [
                    [_typed_key(key), *self._stored(now[key], (_NEW, len(changes), number), paths)]
                    for number, key in enumerate(key for key in now if key in keys)
                ]
                changes.append([path, removed, added])
        if self.has_private and (
            private := differences(self._value, self._private, of_dataclasses=False)
        ):
            changes.append([None, [], private])
        return changes

    def _stored(self, member: object, path: _Path, paths: dict[int, _Path]) -> list[Any]:
        """Return a member, or null if it can't be stored, and links to the known objects in it."""
        links: list[Any] = []
        new_paths: dict[int, _Path] = {}
        linked: _Path | None = None
        for inner, held, members in _objects(member, ()):
            if linked is not None and inner[: len(linked)] == linked:
                continue
            if (target := paths.get(id(held)) or new_paths.get(id(held))) is None:
                new_paths[id(held)] = (*path, *inner)
            elif self._is_as_called or target[0] == _NEW:
                links.append([linked := inner, target])
            elif members is not None:  # a copy would miss later changes
                return [None]
        if linked == ():
            return [None, *links]
        if (typed := typed_if_exact(member)) is None:
            return [None]
        paths |= new_paths
        return [typed, *links]

    def apply(
        self, changes: list[Any], lost: Callable[[], object], entry_id: int, repeated: Repeated
    ) -> None:
        """Repeat changes, except where a later step or the code of another branch has made its own.

        Raises ValueError.
        """
        by_path = {path: held for path, (held, _) in self._objects.items()}
        for place, (path, removed, added) in enumerate(changes):
            if path is None:
                put_private(self._value, added)
                continue
            container, before = self._objects.get(tuple(path), (None, None))
            if before is None:
                raise ValueError("its arguments lack an object that it has changed")
            now = self._members(container) or {}
            is_list = isinstance(container, list | deque)
            removed_keys = [untyped(key) for key in removed]
            members = dict.fromkeys(
                sorted(removed_keys, reverse=True) if is_list else removed_keys, _ABSENT
            )
            for number, (key, *stored) in enumerate(added):
                members[untyped(key)] = _read(stored, (_NEW, place, number), by_path, lost)
            for key, member in members.items():
                original = before.get(key, _ABSENT)
                current = now.get(key, _ABSENT)
                last_id, last_member, _ = repeated.get((id(container), key), (0, original, None))
                is_left_by_steps = _is_unchanged(original, current) or _is_unchanged(
                    last_member, current
                )
                if last_id > entry_id or not is_left_by_steps:
                    continue
                if member is not _ABSENT:
                    while is_list and len(container) < key:  # a step that ends later fills it
                        repeated[id(container), len(container)] = 0, (gap := lost()), container
                        container.append(gap)
                    _put(container, key, member)
                elif key in now:
                    _remove(container, key)
                repeated[id(container), key] = entry_id, member, container


_PLAIN: Final = Snapshot(None)


def _read(
    stored: list[Any], path: _Path, by_path: dict[_Path, Any], lost: Callable[[], Any]
) -> Any:
    """Return a new member with the known objects in it, and add its own objects to those."""
    typed, *links = stored
    member = lost() if typed is None else untyped(typed)
    if typed is not None:
        by_path |= {inner: held for inner, held, _ in _objects(member, path)}
    for inner, target in links:
        if tuple(target) not in by_path:
            raise ValueError("its arguments lack an object that it has moved")
        member = _with_object(member, inner, by_path[tuple(target)])
    return member


def members_of(value: Any) -> dict[Any, Any] | None:
    """Return the members of a container, and None for other values."""
    if type(value) is CellType:
        with suppress(ValueError):  # the variable isn't assigned yet
            return {"value": value.cell_contents}
        return {}
    if isinstance(value, DICTS):
        return dict(value)
    if isinstance(value, list | tuple | deque):
        return dict(enumerate(value))
    if isinstance(value, set):
        return dict.fromkeys(value)
    return None if isinstance(value, Job) else fields_of(value)


def _objects(value: Any, path: _Path) -> Iterator[Any]:
    """Yield each object in a new member, as a snapshot of arguments does."""
    return _PLAIN._walk(value, path, ())


def _name(key: Any) -> Any:
    return key if type(key) in (str, int) else digest_of(key).hex()


def _with_object(value: Any, path: list[Any], held: object) -> Any:
    if not path:
        return held
    members = members_of(value) or {}
    key = path[0] if path[0] in members else {_name(key): key for key in members}.get(path[0])
    if key not in members:
        raise ValueError("a class in its arguments has lost a field")
    return with_part(value, key, _with_object(members[key], path[1:], held))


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
