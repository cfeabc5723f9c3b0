"""Repeat what a step changes in the objects that it holds: its `self`, the arguments of its
`partial`, and the variables of its closure.

Only the workflow's own data is recorded. An object that the workflow finds through a global or its
closure outlives the replay, so it keeps its changes. Where neither is certain, Awa warns.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterable, Iterator
from enum import Enum
from functools import partial
from types import CellType, FunctionType, ModuleType, SimpleNamespace
from typing import Any, Final, TypeAlias

from awa.core.arguments.details import fields_of, is_model
from awa.core.interpreter.reachable import is_application, package_of, reachable_from
from awa.core.logs import Log
from awa.workflows.changes import Snapshot, members_of
from awa.workflows.step_errors import lost

Replay: TypeAlias = Any  # which is built on this module

WATCHED_MAX_MEMBERS: Final = 2_000
WATCHED_MAX_LEVELS: Final = 20
_COLLECTIONS: Final = (dict, list, set, tuple, deque)
_PRIVATE: Final = "__pydantic_private__"

log = Log("awa.worker")


def held_by(function: Any) -> dict[str, object]:
    """Return what a callable holds, by names that an edit of its code keeps."""
    held: dict[str, object] = {}
    for level in range(WATCHED_MAX_LEVELS):
        if isinstance(function, partial):
            held[f"partial {level}"] = function.args, function.keywords
            function = function.func
            continue
        owner = getattr(function, "__self__", None)
        if type(function) is FunctionType:
            names, cells = function.__code__.co_freevars, function.__closure__ or ()
            held |= zip(names, cells, strict=True)
            if "<locals>" in function.__qualname__ and function.__defaults__:
                held[f"defaults {level}"] = function.__defaults__
        elif owner is not None or not hasattr(function, "__wrapped__"):
            owner = function if owner is None else owner
            return held if isinstance(owner, type | ModuleType) else held | {"self": owner}
        if (function := getattr(function, "__wrapped__", None)) is None:
            break
    return held


def watch(replay: Replay, step: Any, arguments: Snapshot | None) -> Held | None:
    """Return a snapshot of a step's objects, unless that of its `arguments` has them all."""
    held, home = held_by(step.function), package_of(replay.workflow.signature.function)
    given = arguments.objects() if arguments else {}
    if held or any(_has_attributes(value, home) for value in given.values()):
        return Held(replay, step, held, arguments)
    return None


def _has_attributes(value: object, home: str) -> bool:
    """Return whether a value is an object of the application with a `__dict__`, but no model."""
    kind = type(value)
    if not kind.__dictoffset__ or issubclass(kind, (type, Enum, *_COLLECTIONS)):
        return False
    is_known = kind is SimpleNamespace or is_application(package_of(kind), home)
    return is_known and not hasattr(kind, _PRIVATE)


class Held(Snapshot):
    """The members of the objects that a step holds or gets, except the shared ones."""

    has_private = False  # they are members here

    def __init__(
        self, replay: Replay, step: Any, held: dict[str, object], arguments: Snapshot | None
    ) -> None:
        self._replay, self._key, self._name = replay, step.key, step.name
        self._home = package_of(replay.workflow.signature.function)
        if replay.shared is None:
            replay.shared = reachable_from(replay.workflow.signature.function) or {}
        self._given = arguments.objects() if arguments else {}
        self._left = WATCHED_MAX_MEMBERS
        is_as_called = arguments is None or arguments.is_as_called
        super().__init__((held, step.args, step.kwargs), is_as_called=is_as_called)

    def _walk(self, value: Any, path: tuple[Any, ...], around: tuple[int, ...]) -> Iterator[Any]:
        if id(value) in self._replay.shared or len(path) > WATCHED_MAX_LEVELS:
            return iter([(path, value, None)])
        if id(value) not in self._given:
            self._left -= len(value) if issubclass(type(value), _COLLECTIONS) else 1
        return super()._walk(value, path, around) if self._left >= 0 else iter(())

    def _members(self, value: Any) -> dict[Any, Any] | None:
        kind = type(value)
        if kind is CellType or issubclass(kind, _COLLECTIONS):
            return members_of(value)
        if package_of(kind) == "awa":
            return None
        if hasattr(kind, _PRIVATE) and is_model(value):
            return (fields_of(value) or {}) | {_PRIVATE: getattr(value, _PRIVATE)}
        if dataclasses.is_dataclass(kind):
            return {**getattr(value, "__dict__", {}), **(fields_of(value) or {})}
        return dict(vars(value)) if _has_attributes(value, self._home) else None

    def _counts(self, container: Any, key: Any) -> bool:
        """Leave out what the snapshot of the arguments records."""
        if id(container) in self._given:
            is_data = issubclass(type(container), _COLLECTIONS) or is_model(container)
            return not is_data and key not in (fields_of(container) or ())
        return not any(
            is_model(given) and getattr(given, _PRIVATE) is container
            for given in (self._given.values() if type(container) is dict else ())
        )

    def own_changes(self, others: Iterable[Snapshot]) -> list[Any]:
        """Return the changes to record, or warn and return none if a replay can't repeat all."""
        if self._left < 0:
            return self._warn(f"holds more than {WATCHED_MAX_MEMBERS} values, and may change them")
        try:
            changes = self.changes(others)
        except ValueError as problem:
            return self._warn(f"has changed a collection in which {problem}")
        if not changes:
            return []
        # Since the first search, the workflow may have created a shared object, as in a cache.
        shared = reachable_from(self._replay.workflow.signature.function)
        for path, _, added in changes:
            lineage = [self._objects[path[:length]][0] for length in range(1, len(path) + 1)]
            for value in lineage:
                if shared is None or id(value) in shared or not _is_data(value):
                    return self._warn(_change_of(value))
            if any(stored == [None] for _, *stored in added):
                return self._warn(_change_of(lineage[-1]))
        return changes

    def repeat(self, changes: list[Any], entry_id: int) -> None:
        """Repeat recorded changes. An edit of the code may have made that impossible."""
        try:
            self.apply(changes, partial(lost, "a value"), entry_id, self._replay.repeated)
        except ValueError as problem:
            message = "job %d (%s) goes on without a change that step %s has made, because %s"
            log.warning(message, self._replay.job.id, self._replay.job.kind, self._key, problem)

    def _warn(self, problem: str) -> list[Any]:
        job, warned = self._replay.job, self._replay.workflow.warned
        if self._name not in warned:
            warned.add(self._name)
            message = (
                "job %d (%s): step %s %s, which a replay won't repeat; if the workflow reads such "
                "a change, return it as the step's result"
            )
            log.warning(message, job.id, job.kind, self._key, problem)
        return []


def _change_of(value: object) -> str:
    return f"has changed a {'variable' if type(value) is CellType else type(value).__name__}"


def _is_data(value: object) -> bool:
    return isinstance(value, (CellType, *_COLLECTIONS)) or fields_of(value) is not None
