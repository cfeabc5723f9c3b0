"""Open and close the resources of `@client.lifespan`.

Both halves of a lifespan run in one asyncio task, or in one thread, because task groups, context
variables and many connections must be closed where they were opened.
"""

import asyncio
import inspect
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from contextvars import copy_context
from typing import Any, Final
from weakref import WeakSet

from awa.apps.worker.support.exceptions import without_worker
from awa.apps.worker.support.threads import Threads
from awa.core.errors import AwaError, text_of
from awa.core.logs import Log
from awa.core.tasks.task import Lifespan, Tasks

log = Log("awa.worker")

# The workers of a fleet, and test helpers within each other, share what is open.
_open: Final[dict[Tasks, _Holder]] = {}
_counting: Final = threading.Lock()
_opened_before: Final[WeakSet[Lifespan]] = WeakSet()
_REOPEN_HINT: Final = (
    "it has run before, and runs again for each start and each call of a test helper; if a resource"
    " opens only once, create it inside the function: `global http`, then "
    "`async with httpx.AsyncClient() as http: yield`"
)


class Lifespans:
    """One use of a client's lifespans. The first use opens them, and the last one closes them."""

    def __init__(self, tasks: Tasks) -> None:
        self._tasks = tasks
        self._holder: _Holder | None = None

    @property
    def are_open(self) -> bool:
        """True while this use or another one keeps them open."""
        return self._tasks in _open

    async def open(self) -> None:
        """Open them in order. If one fails, close the earlier ones and raise AwaError."""
        if self._holder is not None or not self._tasks.lifespans:
            return
        with _counting:
            if self._tasks not in _open:
                functions = [lifespan.function for lifespan in self._tasks.lifespans]
                _open[self._tasks] = _Holder(functions, self._tasks.end_thread)
            holder = self._holder = _open[self._tasks]
            holder.users += 1
        try:
            await holder.wait_until_open()
        except BaseException:
            await self.close()
            raise

    async def close(self, timeout_s: float | None = None) -> Exception | None:
        """Close them in reverse order. An error is logged and returned."""
        holder, self._holder = self._holder, None
        if holder is None:
            return None
        with _counting:
            holder.users -= 1
            if holder.users:
                return None
            del _open[self._tasks]
        return await holder.close(timeout_s)

    async def __aenter__(self) -> None:
        await self.open()

    async def __aexit__(self, *raised: object) -> None:
        if (problem := await self.close()) is not None:
            raise problem


@contextmanager
def in_this_thread(function: Lifespan, runner: asyncio.Runner) -> Iterator[None]:
    """Keep a lifespan open in a process of the pool, whose handlers run in the calling thread."""

    async def hold() -> _Holder:
        holder = _Holder([function], end_thread=lambda: None)
        await holder.wait_until_open()
        return holder

    if _is_async(function):
        holder = runner.run(hold())
        try:
            yield
        finally:
            runner.run(holder.close(None))
        return
    with _reported(function, "open"):
        manager = _manager(function)
        manager.__enter__()
    try:
        yield
    finally:
        with _reported(function, "close"):
            manager.__exit__(None, None, None)


class _Holder:
    """The task that keeps lifespans open. Its users may run on other event loops."""

    def __init__(self, functions: Sequence[Lifespan], end_thread: Callable[[], None]) -> None:
        self.users = 0
        self._end_thread = end_thread
        self._opened: Future[Exception | None] = Future()
        self._closed: Future[Exception | None] = Future()
        self._released = asyncio.Event()
        self._task = asyncio.create_task(self._hold(functions), name="awa lifespans")
        self._task.add_done_callback(self._ended)

    async def wait_until_open(self) -> None:
        if (problem := await asyncio.shield(asyncio.wrap_future(self._opened))) is not None:
            raise problem

    async def close(self, timeout_s: float | None) -> Exception | None:
        in_loop = self._task.get_loop().call_soon_threadsafe
        if not self._task.done():
            in_loop(self._released.set if self._opened.done() else self._task.cancel)
        if (await asyncio.wait([asyncio.wrap_future(self._closed)], timeout=timeout_s))[0]:
            return self._closed.result()
        log.error("a lifespan didn't close within %.0f s, so it is cancelled", timeout_s)
        in_loop(self._task.cancel)
        return None

    async def _hold(self, functions: Sequence[Lifespan]) -> Exception | None:
        try:
            async with AsyncExitStack() as stack:
                for function in functions:
                    await stack.enter_async_context(_opened(function, self._end_thread))
                self._opened.set_result(None)
                await self._released.wait()
        except AwaError as problem:
            return problem
        return None

    def _ended(self, task: asyncio.Task[Exception | None]) -> None:
        problem = AwaError("a lifespan was cancelled") if task.cancelled() else task.result()
        self._closed.set_result(problem)
        if not self._opened.done():
            self._opened.set_result(problem)


@asynccontextmanager
async def _opened(function: Lifespan, end_thread: Callable[[], None]) -> AsyncIterator[None]:
    """Keep a lifespan open. No error is thrown into it, so the code after `yield` always runs."""
    with _reported(function, "open", _REOPEN_HINT if function in _opened_before else None):
        manager = _manager(function)
        if not _is_async(function):
            manager = _in_thread(manager, end_thread)
        await manager.__aenter__()
    _opened_before.add(function)
    try:
        yield
    finally:
        with _reported(function, "close"):
            await manager.__aexit__(None, None, None)


@asynccontextmanager
async def _in_thread(manager: Any, end_thread: Callable[[], None]) -> AsyncIterator[None]:
    thread = Threads()
    context = copy_context()
    try:
        await thread.run(context.run, manager.__enter__)
        yield
        await thread.run(context.run, lambda: manager.__exit__(None, None, None))
    finally:
        try:
            await thread.run(lambda _: end_thread(), None)
        finally:
            thread.stop()


def _is_async(function: Lifespan) -> bool:
    return inspect.isasyncgenfunction(inspect.unwrap(function))


def _manager(function: Callable[[], Any]) -> Any:
    """Return a lifespan's context manager. It may already be decorated by `contextlib`."""
    lifespan = function()
    if inspect.isasyncgen(lifespan):
        return asynccontextmanager(lambda: lifespan)()
    return contextmanager(lambda: lifespan)() if inspect.isgenerator(lifespan) else lifespan


@contextmanager
def _reported(function: Lifespan, verb: str, hint: str | None = None) -> Iterator[None]:
    try:
        yield
    except asyncio.CancelledError, GeneratorExit:
        raise
    except BaseException as problem:  # such as the SystemExit of a missing setting
        name = getattr(function, "__name__", type(function).__name__)
        failure = f"the lifespan {name} failed to {verb}"
        log.error("%s", failure, exc_info=without_worker(problem, "contextlib"))
        cause = f"{type(problem).__name__}: {text_of(problem)}"
        raise AwaError(f"{failure}: {cause}", hint=hint) from problem
