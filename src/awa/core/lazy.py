"""Imports that run when their names are first used, so that programs start quickly.

    if TYPE_CHECKING:
        from awa.queues import service
    else:
        service = lazy.module("awa.queues.service")

Until its first use, such a name is a placeholder that can only be called or asked for an attribute.
So write `errors.TooSlow` to catch or compare something. `tests/conventions/test_startup.py` checks
this, and that both branches agree.
"""

import os
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from typing import Any, Final, ForwardRef

# Threads that import parts of one package at the same time can see half-loaded modules, so they
# take turns. The limit ends a deadlock with the lock of an ordinary import.
TURN_MAX_S: Final = 10.0
_loading = threading.RLock()


def _renew_lock() -> None:
    """Free the lock in a fork, which lacks the thread that may have held it."""
    global _loading  # noqa: PLW0603
    _loading = threading.RLock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_renew_lock)


def load(path: str, attribute: str = "") -> Any:
    """Import a module now, and return it or one of its attributes."""
    lock = _loading  # the import itself may fork
    has_turn = lock.acquire(timeout=TURN_MAX_S)
    try:
        imported = import_module(path)
        return getattr(imported, attribute) if attribute else imported
    finally:
        if has_turn:
            lock.release()


def load_if_declared(path: str) -> None:
    """Import a module and its packages, but only those that a `lazy import` has put off.

    The path may come from the database, so it can't import anything that the code doesn't.
    """
    parts = path.split(".")
    for count in range(1, len(parts) + 1):
        prefix = ".".join(parts[:count])
        if path not in sys.modules and prefix in getattr(sys, "lazy_modules", ()):
            with suppress(ImportError):  # `lazy from` also lists names that aren't modules
                load(prefix)


def module(path: str) -> Any:
    """Return a placeholder for a module."""
    return _Placeholder(sys._getframe(1).f_globals, path)


def name(path: str, attribute: str) -> Any:
    """Return a placeholder for a function or class of a module."""
    return _Placeholder(sys._getframe(1).f_globals, path, attribute)


def hint(path: str, attribute: str) -> Any:
    """Return a placeholder for a type in annotations, which `typing.get_type_hints` resolves."""
    return ForwardRef(f"lazy.load({path!r}, {attribute!r})")


class _Placeholder:
    """Imports its value, and then replaces itself in its module, so later uses cost nothing."""

    __slots__ = ("_namespace", "_source")

    def __init__(self, namespace: dict[str, Any], *source: str) -> None:
        self._namespace = namespace
        self._source = source

    def _load(self) -> Any:
        value = load(*self._source)
        self._namespace.update({k: value for k, v in self._namespace.copy().items() if v is self})
        return value

    def __getattr__(self, attribute: str) -> Any:
        return getattr(self._load(), attribute)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._load()(*args, **kwargs)

    def __or__(self, other: Any) -> Any:  # a class that is also used in annotations
        return self._load() | other


def exports(
    namespace: dict[str, Any], by_module: Mapping[str, Sequence[str]], unlisted: Sequence[str] = ()
) -> tuple[Callable[[str], Any], Callable[[], list[str]]]:
    """Return `__getattr__` and `__dir__` for a module that offers the names of other modules.

    `by_module` repeats the imports for type checkers: "Draft as FollowUp" renames a name, and the
    names under the package's own path are its modules. `dir` leaves out the names in `unlisted`.
    """
    package = namespace["__name__"]
    sources: dict[str, tuple[str, ...]] = {}
    for path, entries in by_module.items():
        for entry in entries:
            original, _, alias = entry.partition(" as ")
            source = (f"{path}.{original}",) if path == package else (path, original)
            sources[alias or original] = source

    def get(attribute: str) -> Any:
        if attribute not in sources:
            raise AttributeError(f"module {package!r} has no attribute {attribute!r}")
        return namespace.setdefault(attribute, load(*sources[attribute]))

    return get, lambda: sorted({*namespace, *sources.keys() - set(unlisted)})
