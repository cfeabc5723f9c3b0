"""Warn if a step changes an object that it holds: its `self`, the arguments of its `partial`, or
the variables of its closure.

A replay lacks such a change. It can't be repeated, because it may be a token, a session or the path
of a file that only this process has. An object that the workflow finds through a global or its
closure outlives the replay, so it needs no warning.
"""

import dataclasses
from collections import deque
from collections.abc import Iterator
from enum import Enum
from functools import partial
from types import CellType, FunctionType, ModuleType, SimpleNamespace
from typing import Any, Final, Protocol

from awa.core.arguments.details import fields_of, is_model
from awa.core.interpreter.reachable import is_application, package_of, reachable_from
from awa.core.job import Job
from awa.core.logs import Log
from awa.core.support.objects import DICTS
from awa.workflows.definition import Workflow
from awa.workflows.values.changed_arguments import Snapshot, members_of

WATCHED_MAX_MEMBERS: Final = 2_000
WATCHED_MAX_LEVELS: Final = 20
_COLLECTIONS: Final[tuple[type[Any], ...]] = (*DICTS, list, set, tuple, deque)
_PRIVATE: Final = "__pydantic_private__"

log = Log("awa.worker")


class WatchedReplay(Protocol):
    """The replay in which a step runs."""

    workflow: Workflow
    job: Job[Any]
    shared: dict[int, object] | None  # the objects that outlive it, by id; found on first use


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
            names = function.__code__.co_freevars
            cells = function.__closure__ or ()
            held |= zip(names, cells, strict=True)
            if "<locals>" in function.__qualname__ and function.__defaults__:
                held[f"defaults {level}"] = function.__defaults__
        elif owner is not None or not hasattr(function, "__wrapped__"):
            owner = function if owner is None else owner
            return held if isinstance(owner, type | ModuleType) else held | {"self": owner}
        if (function := getattr(function, "__wrapped__", None)) is None:
            break
    return held


def watch(replay: WatchedReplay, step: Any, arguments: Snapshot | None) -> CapturedObjects | None:
    """Return a snapshot of a step's objects, unless `arguments` already covers them all."""
    if step.name in replay.workflow.warned:
        return None
    held = held_by(step.function)
    home = package_of(replay.workflow.signature.function)
    passed = arguments.objects() if arguments else {}
    if held or any(_has_attributes(value, home) for value in passed.values()):
        return CapturedObjects(replay, step, held, arguments)
    return None


def _has_attributes(value: object, home: str) -> bool:
    """Return whether a value is an object of the application with a `__dict__`, but no model."""
    kind = type(value)
    if not kind.__dictoffset__ or issubclass(kind, (type, Enum, *_COLLECTIONS)):
        return False
    is_known = kind is SimpleNamespace or is_application(package_of(kind), home)
    return is_known and not hasattr(kind, _PRIVATE)


class CapturedObjects(Snapshot):
    """The members of the objects that a step holds or gets, except the shared ones."""

    has_private = False  # they are members here

    def __init__(
        self, replay: WatchedReplay, step: Any, held: dict[str, object], arguments: Snapshot | None
    ) -> None:
        self._replay = replay
        self._key = step.key
        self._name = step.name
        self._home = package_of(replay.workflow.signature.function)
        if replay.shared is None:
            replay.shared = reachable_from(replay.workflow.signature.function) or {}
        self._shared = replay.shared
        self._passed = arguments.objects() if arguments else {}
        self._left = WATCHED_MAX_MEMBERS
        super().__init__((held, step.args, step.kwargs))

    def _walk(self, value: Any, path: tuple[Any, ...], around: tuple[int, ...]) -> Iterator[Any]:
        if id(value) in self._shared or len(path) > WATCHED_MAX_LEVELS:
            return iter([(path, value, None)])
        if id(value) not in self._passed:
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
        if id(container) in self._passed:
            is_data = issubclass(type(container), _COLLECTIONS) or is_model(container)
            return not is_data and key not in (fields_of(container) or ())
        return not any(
            is_model(argument) and getattr(argument, _PRIVATE) is container
            for argument in (self._passed.values() if type(container) is dict else ())
        )

    def warn_of_changes(self) -> None:
        """Log the first change of the step, once in each process."""
        workflow = self._replay.workflow
        job = self._replay.job
        paths = [
            path
            for path, (container, before) in self._objects.items()
            if before is not None and self._changed_keys(container, before)
        ]
        # Since the first search, the workflow may have created a shared object, as in a cache.
        shared = (reachable_from(workflow.signature.function) or {}) if paths else {}
        for path in paths:
            lineage = [self._objects[path[:length]][0] for length in range(len(path) + 1)]
            if self._name not in workflow.warned and shared.keys().isdisjoint(map(id, lineage)):
                workflow.warned.add(self._name)
                noun = "variable" if type(lineage[-1]) is CellType else type(lineage[-1]).__name__
                message = (
                    "job %d (%s): step %s has changed a %s, which a replay won't repeat; if the "
                    "workflow reads that change, return it as the step's result"
                )
                log.warning(message, job.id, job.kind, self._key, noun)
                return
