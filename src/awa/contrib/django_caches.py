"""Keep jobs from sharing Django's cache backends, some of which have a single socket.

Django stores its backends in a context variable, which all jobs inherit from the worker's start.
It has no setting for that, so this module wraps its private storage, and warns if there is none.

- In a thread, a job uses the thread's backends.
- On an event loop, a job has its own backends, because `cache.aget` takes them to another thread.
  It borrows each through a handle, and a later job gets the backend once that handle is gone.
- All other code, such as a view in the same process, uses Django's storage.
"""

import threading
from contextlib import AbstractContextManager, nullcontext
from contextvars import ContextVar
from functools import cache, partialmethod, wraps
from inspect import iscoroutinefunction, isfunction, isroutine
from types import SimpleNamespace
from typing import Any, Final, NamedTuple, SupportsIndex
from weakref import ref

from django.core.cache import caches

from awa.core.logs import Log
from awa.core.support.waiting import running_loop
from awa.core.tasks.batching import RUNS_ALONE
from awa.core.tasks.scopes import VariableScope, framework_scopes

# A pool has one backend for each concurrent job, and these for tasks that outlive their job.
SPARE_BACKENDS: Final = 2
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
    return _InScope(caches._connections._awa_scope, _Scope())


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


class _Scope:
    """A job, hook or batched call, with the backends that it uses on event loops."""

    def __init__(self) -> None:
        self.backends = threading.local()  # a job can have event loops in several threads
        self.has_ended = False


class _InScope(VariableScope):
    """Runs a `with` block as a scope."""

    _value: _Scope

    def __exit__(self, *_: object) -> None:
        self._value.has_ended = True
        super().__exit__()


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


class _Handle:
    """Stands for a lent backend. Each method that it returns keeps the handle alive.

    A job's tasks and threads can outlive it, and a thread that was given `cache.get` doesn't even
    have its context. The backend can't show that: libraries such as Sentry also refer to it.
    """

    __slots__ = ("__weakref__", "_awa_backend")
    _awa_backend: Any

    def __init__(self, backend: object) -> None:
        object.__setattr__(self, "_awa_backend", backend)

    @property  # type: ignore[misc]
    def __class__(self) -> type:  # for `isinstance`
        return type(self._awa_backend)

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._awa_backend, name)
        is_method = isfunction(getattr(type(self._awa_backend), name, None))
        if not (is_method and isroutine(value)):  # a test must get its mock back
            return value

        def call(*args: Any, _awa_handle: _Handle = self, **kwargs: Any) -> Any:
            return value(*args, **kwargs)

        async def call_async(*args: Any, _awa_handle: _Handle = self, **kwargs: Any) -> Any:
            return await value(*args, **kwargs)

        return wraps(value)(call_async if iscoroutinefunction(value) else call)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._awa_backend, name, value)

    def __delattr__(self, name: str) -> None:
        delattr(self._awa_backend, name)

    def __reduce_ex__(self, protocol: SupportsIndex) -> Any:  # for `copy`
        return self._awa_backend.__reduce_ex__(protocol)

    def __repr__(self) -> str:
        return repr(self._awa_backend)


@cache
def _handle_class(backend_class: type) -> type[_Handle]:
    """Return a handle's class with a backend's special methods. Python finds those only there."""
    methods = {
        name: partialmethod(_call_backend, name)
        for name in dir(backend_class)
        if name.startswith("__") and name != "__del__" and not hasattr(_Handle, name)
        if isfunction(getattr(backend_class, name, None))
    }
    return type(_Handle.__name__, (_Handle,), {"__slots__": (), **methods})


def _call_backend(handle: _Handle, name: str, /, *args: Any, **kwargs: Any) -> Any:
    return handle.__getattr__(name)(*args, **kwargs)


class _Loan(NamedTuple):
    """A backend with its original settings, and the handle and scope of its latest job."""

    backend: Any
    settings: dict[str, object]
    handle: ref[_Handle]
    scope: ref[_Scope]

    def has_running_job(self) -> bool:
        return (scope := self.scope()) is not None and not scope.has_ended

    def recall(self, alias: str) -> None:
        """Take the handle out of an ended job's context, unless the job has changed a setting.

        Even a cancelled timer keeps that context. A task that needs the cache borrows again.
        """
        if (scope := self.scope()) is None or _settings_of(self.backend) != self.settings:
            return
        if getattr(scope.backends, alias, None) is self.handle():
            vars(scope.backends).pop(alias, None)


class _LoopPool:
    """The backends of one alias that an event loop has lent, whether still in use or not."""

    def __init__(self, alias: str) -> None:
        self.loop = running_loop()
        self._alias = alias
        self._loans: list[_Loan] = []  # oldest first
        self._most_jobs = 0

    def lend(self, scope: _Scope) -> _Handle:
        """Return a new handle for an unused backend, which is opened if there is none."""
        if unused := self._take_unused() or self._make_room():
            backend, settings = unused.backend, unused.settings
            _reset(backend, settings)
        else:
            backend = caches.create_connection(self._alias)
            settings = _settings_of(backend)
        backend_class: type = type(backend)
        handle = _handle_class(backend_class)(backend)
        self._loans.append(_Loan(backend, settings, ref(handle), ref(scope)))
        return handle

    def _take_unused(self) -> _Loan | None:
        for index, loan in enumerate(self._loans):
            if loan.handle() is None:
                return self._loans.pop(index)
        return None

    def _make_room(self) -> _Loan | None:
        """If the pool is full, remove the oldest ended job's loan, and return it if it's unused."""
        ended = [index for index, loan in enumerate(self._loans) if not loan.has_running_job()]
        self._most_jobs = max(self._most_jobs, len(self._loans) - len(ended) + 1)
        if len(self._loans) < self._most_jobs + SPARE_BACKENDS:
            return None
        oldest = self._loans.pop(ended[0])
        oldest.recall(self._alias)
        return oldest if oldest.handle() is None else None


class _LoopPools(threading.local):
    """The pools of a thread that has an event loop."""

    def __init__(self) -> None:
        self._pools: dict[str, _LoopPool] = {}

    def of(self, alias: str) -> _LoopPool:
        if alias not in self._pools or self._pools[alias].loop is not running_loop():
            self._pools[alias] = _LoopPool(alias)
        return self._pools[alias]


class _Storage:
    """Has an attribute for the alias of each backend that the calling code has opened."""

    _awa_original: object
    _awa_thread: _ThreadBackends
    _awa_pools: _LoopPools
    _awa_opened: set[str]  # the aliases that Django has opened at least once
    _awa_scope: ContextVar[_Scope]

    def __init__(self, original: object) -> None:
        vars(self).update(
            _awa_original=original,
            _awa_thread=_ThreadBackends(),
            _awa_pools=_LoopPools(),
            _awa_opened=set(),
            _awa_scope=ContextVar("awa_django_caches"),
        )

    def __getattr__(self, alias: str) -> Any:
        backends = self._awa_backends()
        scope = self._awa_scope.get(None)
        # `close_all` asks for every alias, including those that a worker can't open.
        is_missing = not hasattr(backends, alias) and alias in self._awa_opened
        if is_missing and scope is not None and backends is scope.backends:
            setattr(backends, alias, self._awa_pools.of(alias).lend(scope))
        return getattr(backends, alias)

    def __setattr__(self, alias: str, backend: object) -> None:
        backends = self._awa_backends()
        setattr(backends, alias, backend)
        if alias in caches.settings:
            self._awa_opened.add(alias)
        if backends is self._awa_thread.backends:
            self._awa_thread.settings[alias] = _settings_of(backend)

    def __delattr__(self, alias: str) -> None:
        delattr(self._awa_backends(), alias)

    def _awa_backends(self) -> object:
        if (scope := self._awa_scope.get(None)) is None:
            return self._awa_original
        return self._awa_thread.used_by(scope) if running_loop() is None else scope.backends
