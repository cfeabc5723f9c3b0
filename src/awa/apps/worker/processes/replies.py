"""Pass the result or the exception of a call to another process."""

import inspect
from collections.abc import Callable
from typing import Any, NamedTuple

from awa.apps.worker.processes.exception_copies import pack_exception, unpack_exception
from awa.apps.worker.support.exceptions import error_in, note_original, stored_error, without_worker
from awa.core.engine.working.finish import AttemptError


class Reply(NamedTuple):
    """The result of a call. If it raised, `error` is the stored form of the exception, and `value`
    is the packed exception.
    """

    value: Any
    error: AttemptError | None = None


def pack_error(problem: BaseException) -> Reply:
    """Return the reply that raises this exception in the other process."""
    error = stored_error(without_worker(_reported(problem)))
    return Reply(pack_exception(problem), error)


def unpack(reply: Reply) -> Any:
    """Return the value of a reply, or raise its exception."""
    if reply.error is None:
        return reply.value
    problem = unpack_exception(reply.value)
    note_original(_reported(problem), reply.error)
    try:
        raise problem
    finally:
        del problem  # its traceback refers to this frame


def _reported(problem: BaseException) -> BaseException:
    error = error_in(problem)
    return problem if error is None else error


async def reply_of(method: Callable[..., Any], args: Any, kwargs: Any) -> Reply:
    """Call a method in the worker, and return the reply for the process that has asked."""
    try:
        value = method(*args, **kwargs)
        return Reply(await value if inspect.isawaitable(value) else value)
    except Exception as problem:
        return pack_error(problem)
