"""Enqueue at once if blocking code calls a task's async method, which it can't await.

Raising an error instead would break `asyncio.run(task.enqueue(…))`, which makes the same call.
"""

from collections.abc import Callable, Coroutine, Generator, Iterator
from functools import partial, update_wrapper
from types import MethodType
from typing import Any, cast

from awa.core.support.waiting import running_loop


def also_outside_loop[F: Callable[..., Any]](method: F) -> F:
    """Make an async method of a task call its `_sync` version if blocking code calls it."""
    return cast("F", update_wrapper(_Method(method), method))


class _Method(partial[Any]):
    """Derived from `partial`, through which frameworks still see an async function."""

    def __get__(self, task: object, owner: type | None = None) -> Any:
        return self.func if task is None else MethodType(self, task)

    def __call__(self, task: Any, /, *args: Any, **kwargs: Any) -> Any:
        if running_loop() is None and task._client._serves_blocking_code():
            result = getattr(task, f"{self.func.__name__}_sync")(*args, **kwargs)
            return _EnqueuedMany(result) if isinstance(result, list) else _Enqueued(result)
        return self.func(task, *args, **kwargs)


class _Enqueued(Coroutine[Any, Any, Any]):
    """A coroutine whose work is done, so nobody has to await it. It stands in for its result."""

    def __init__(self, result: Any) -> None:
        self._result = result

    def __getattr__(self, name: str) -> Any:
        return getattr(self._result, name)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return type(self._result)

    def __repr__(self) -> str:
        return repr(self._result)

    def __await__(self) -> Generator[Any, None, Any]:
        yield from ()
        return self._result

    def send(self, value: object, /) -> Any:
        raise StopIteration(self._result)

    def throw(self, error: Any, /, *details: Any) -> Any:
        raise error

    def close(self) -> None:
        pass


class _EnqueuedMany(_Enqueued):
    def __len__(self) -> int:
        return len(self._result)

    def __iter__(self) -> Iterator[Any]:
        yield from self._result

    def __getitem__(self, index: int | slice) -> Any:
        return self._result[index]
