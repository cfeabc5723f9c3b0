"""Keep jobs from sharing Django's cache backends, some of which have a single socket.

Django stores its backends in a context variable, which all jobs inherit from the worker's start.
It has no setting for that, so this module wraps its private storage, and warns if there is none.

- In a thread, a job uses the thread's backends.
- On an event loop, a job has its own backends, because `cache.aget` takes them to another thread.
  A later job reuses them once nothing else refers to them.
- All other code, such as a view in the same process, uses Django's storage.
"""

from __future__ import annotations

import sys
import threading
from collections import deque
from contextlib import AbstractContextManager, nullcontext
from contextvars import ContextVar
from types import SimpleNamespace
from typing import Any, Final
from weakref import ref

from django.core.cache import caches

from awa.core.logs import Log
from awa.core.support.waiting import running_loop
from awa.core.tasks.batching import RUNS_ALONE
from awa.core.tasks.scopes import VariableScope, framework_scopes

MAX_POOLED_BACKENDS: Final = 256
_SETTINGS: Final = ("key_prefix", "key_func", "version", "default_timeout")

log = Log("awa.worker")


def separate_cache_backends() -> None:
    """Choose the backends of all jobs, hooks and batched calls that start from now on."""
    if hasattr(caches, "_connections"):
        framework_scopes.append(_own_backends)
    else:
        log.warning(
            "Awa doesn't know how this version of Django stores its cache backends, so concurrent "
            "jobs may share one; don't use the cache before the worker has started"
        )


def _own_backends() -> AbstractContextManager[None]:
    if RUNS_ALONE.get():  # a job in awa.testing must see the test's mocks of the cache
        return nullcontext()
    if not isinstance(caches._connections, _Storage):  # also after `override_settings`
        caches._connections = _Storage(caches._connections)
    return VariableScope(caches._connections._awa_scope, threading.local())


def _settings_of(backend: object) -> dict[str, object]:
    return {name: getattr(backend, name) for name in _SETTINGS if hasattr(backend, name)}


def _reset(backend: Any, settings: dict[str, object]) -> None:
    """Undo a job's changes to a backend's settings, such as a tenant's prefix, and call `close`.

    Django does the latter between requests. Redis keeps its connections. Memcached reconnects, and
    so never uses a lost socket.
    """
    backend.close()
    for name, value in settings.items():
        if getattr(backend, name) is not value:
            setattr(backend, name, value)


class _ThreadBackends(threading.local):
    """The backends of a thread that has no event loop."""

    def __init__(self) -> None:
        self.backends = SimpleNamespace()
        self.settings: dict[str, dict[str, object]] = {}  # by alias, when the backend was opened
        self._scope: ref[object] | None = None

    def used_by(self, scope: object) -> SimpleNamespace:
        """Return the backends, which are reset if another job has used them last."""
        if self._scope is None or self._scope() is not scope:
            self._scope = ref(scope)
            for alias, backend in list(vars(self.backends).items()):
                _reset(backend, self.settings[alias])
        return self.backends


class _PooledBackend:
    """A backend that a job has opened on an event loop."""

    def __init__(self, alias: str, backend: Any) -> None:
        self.alias = alias
        self.backend = backend
        self._loop = running_loop()
        self.settings = _settings_of(backend)
        self._unshared = object()

    def is_reusable(self) -> bool:
        """Return whether it is unused, and belongs to the running loop.

        A job's tasks and threads can outlive it, and a thread that was given `cache.get` doesn't
        even have its context. So only the reference count shows that a backend is unused.
        """
        return (
            sys.getrefcount(self.backend) == sys.getrefcount(self._unshared)
            and self._loop is running_loop()
        )


class _LoopPool(threading.local):
    """The newest backends of a thread that has an event loop, whether in use or not."""

    def __init__(self) -> None:
        self._pooled: deque[_PooledBackend] = deque(maxlen=MAX_POOLED_BACKENDS)
        self._missing_alias: str | None = None

    def take(self, alias: str) -> object:
        """Return an unused backend, or raise AttributeError so that Django opens one."""
        for pooled in self._pooled:
            if pooled.alias == alias and pooled.is_reusable():
                _reset(pooled.backend, pooled.settings)
                return pooled.backend
        self._missing_alias = alias
        raise AttributeError(alias)

    def offer(self, alias: str, backend: object) -> None:
        """Keep the backend that `take` has asked for, but none that a job assigns itself."""
        if alias == self._missing_alias and hasattr(sys, "getrefcount"):
            self._pooled.append(_PooledBackend(alias, backend))
        self._missing_alias = None


class _Storage:
    """Has an attribute for the alias of each backend that the calling code has opened."""

    _awa_original: object
    _awa_thread: _ThreadBackends
    _awa_pool: _LoopPool
    _awa_scope: ContextVar[threading.local]  # a job can have event loops in several threads

    def __init__(self, original: object) -> None:
        vars(self).update(
            _awa_original=original,
            _awa_thread=_ThreadBackends(),
            _awa_pool=_LoopPool(),
            _awa_scope=ContextVar("awa_django_caches"),
        )

    def __getattr__(self, alias: str) -> Any:
        backends = self._awa_backends()
        if backends is self._awa_scope.get(None) and not hasattr(backends, alias):
            setattr(backends, alias, self._awa_pool.take(alias))
        return getattr(backends, alias)

    def __setattr__(self, alias: str, backend: object) -> None:
        backends = self._awa_backends()
        setattr(backends, alias, backend)
        if backends is self._awa_thread.backends:
            self._awa_thread.settings[alias] = _settings_of(backend)
        self._awa_pool.offer(alias, backend)

    def __delattr__(self, alias: str) -> None:
        delattr(self._awa_backends(), alias)

    def _awa_backends(self) -> object:
        if (scope := self._awa_scope.get(None)) is None:
            return self._awa_original
        return self._awa_thread.used_by(scope) if running_loop() is None else scope
