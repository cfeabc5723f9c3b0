"""Imports that run when their names are first used, so that programs start quickly.

    with lazy.imports():
        from awa.queues import service

Type checkers and the import contracts see ordinary imports. Until its first use, such a name is a
placeholder that can only be called or asked for an attribute. So write `errors.TooSlow` to catch or
compare something, and import the module. `tests/house/test_startup.py` checks this.
"""

import builtins
import sys
import threading
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from importlib import import_module
from types import SimpleNamespace
from typing import Any, Final

# Threads that import parts of one package at the same time can see half-loaded modules, so they
# take turns. The limit ends a deadlock with the lock of an ordinary import.
TURN_MAX_S: Final = 10.0
_loading = threading.RLock()
_declaring = threading.Lock()


def load(module: str, name: str = "") -> Any:
    """Import a module, and return it or one of its names."""
    has_turn = _loading.acquire(timeout=TURN_MAX_S)
    try:
        found = import_module(module)
        return getattr(__import__(module, fromlist=[name]), name) if name else found
    finally:
        if has_turn:
            _loading.release()


class _Placeholder:
    """A name that imports its value and then replaces itself in its module."""

    __slots__ = ("_namespace", "_source")

    def __init__(self, namespace: dict[str, Any], module: str, name: str = "") -> None:
        self._namespace = namespace
        is_submodule = module == namespace["__name__"]
        self._source = (f"{module}.{name}", "") if is_submodule else (module, name)

    def _load(self) -> Any:
        value = load(*self._source)
        self._namespace.update({k: value for k, v in self._namespace.copy().items() if v is self})
        return value

    def __getattr__(self, name: str) -> Any:
        return getattr(self._load(), name)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._load()(*args, **kwargs)


def imports() -> AbstractContextManager[None, None]:
    """Defer the imports of a `with` block at the top level of a module."""
    return _deferring(sys._getframe(1).f_globals, export=False)


def exports() -> AbstractContextManager[None, None]:
    """As `imports`, for names that only other modules use. They never get a placeholder."""
    return _deferring(sys._getframe(1).f_globals, export=True)


@contextmanager
def _deferring(namespace: dict[str, Any], *, export: bool) -> Iterator[None]:
    def defer(module: str, *args: Any, **kwargs: Any) -> Any:
        if not args or args[0] is not namespace:  # an import of another thread
            return usual(module, *args, **kwargs)
        if names := args[2]:
            return SimpleNamespace(**{one: _Placeholder(namespace, module, one) for one in names})
        return _Placeholder(namespace, module)

    with _declaring:
        usual, builtins.__import__ = builtins.__import__, defer  # type: ignore[assignment]
        try:
            yield
        finally:
            builtins.__import__ = usual
    if export:
        _export(namespace)


def _export(namespace: dict[str, Any]) -> None:
    """Replace the placeholders of a module by its `__getattr__`."""
    deferred = {k: namespace.pop(k) for k, v in namespace.copy().items() if type(v) is _Placeholder}

    def get(name: str) -> Any:
        if name not in deferred:
            raise AttributeError(f"module {namespace['__name__']!r} has no attribute {name!r}")
        return namespace.setdefault(name, deferred[name]._load())

    namespace.update(__getattr__=get, __dir__=lambda: sorted({*namespace, *deferred}))
