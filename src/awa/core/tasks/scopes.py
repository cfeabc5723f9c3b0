"""Tell a framework when a piece of the application's code begins and ends.

Such a piece is a job with its middleware, a hook, a batched call or a server's `authenticate`, with
its calls in other threads. The scopes apply to the whole process, because a batched function has no
client.
"""

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, ExitStack, nullcontext
from contextvars import ContextVar
from typing import Any, Final, Protocol

framework_scopes: Final[list[Callable[[], AbstractContextManager[None]]]] = []
thread_preparations: Final[list[Callable[[], None]]] = []
_NO_SCOPE: Final = nullcontext()


class StepScopes(Protocol):
    """Wraps the steps of the current job. `is_alone`: no other step can run at the same time."""

    def call(self, function: Callable[[], object], *, is_alone: bool) -> object: ...

    async def run(self, work: Awaitable[object], *, is_alone: bool) -> object: ...


# None unless the process has a framework whose state must not pass from one step to another.
STEP_SCOPES: Final[ContextVar[StepScopes | None]] = ContextVar("awa_step_scopes", default=None)


def application_code() -> AbstractContextManager[object, Any]:
    """Enter the scopes of the frameworks for a `with` block. They don't block an event loop.

    This isn't a generator, because `contextmanager` fails on exceptions that are frozen.
    """
    if not framework_scopes:
        return _NO_SCOPE
    with ExitStack() as stack:
        for scope in framework_scopes:
            stack.enter_context(scope())
        return stack.pop_all()


def prepare_thread() -> None:
    """Tell the frameworks that the current job continues in this thread."""
    for prepare in thread_preparations:
        prepare()


class VariableScope:
    """Sets a context variable for a `with` block."""

    def __init__(self, variable: ContextVar[Any], value: object) -> None:
        self._variable = variable
        self._value = value

    def __enter__(self) -> None:
        self._token = self._variable.set(self._value)

    def __exit__(self, *_: object) -> None:
        # The garbage collector closes an abandoned attempt in another context.
        if self._variable.get(None) is self._value:
            self._variable.reset(self._token)
