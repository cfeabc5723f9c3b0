"""Tell a framework when a piece of the application's code begins and ends.

Such a piece is a job with its middleware, a hook, a batched call or a server's `authenticate`, with
its calls in other threads. The scopes apply to the whole process, because a batched function has no
client.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from typing import Any, Final

framework_scopes: Final[list[Callable[[], AbstractContextManager[None]]]] = []


def application_code() -> AbstractContextManager[object, Any]:
    """Enter the scopes of the frameworks for a `with` block. They don't block an event loop.

    This isn't a generator, because `contextmanager` fails on exceptions that are frozen.
    """
    with ExitStack() as stack:
        for scope in framework_scopes:
            stack.enter_context(scope())
        return stack.pop_all()
