"""Decide whether drafts are inserted on the connection that they name.

A call without a connection uses the one that all its drafts name. Otherwise the call proceeds as
usual, and `refuse_unused` checks the drafts against the connection that would store them.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial, wraps
from typing import Any, Final, cast

from awa.core.errors import invalid_field
from awa.core.tasks.named_connection import InsertRequest, NamedConnection
from awa.core.tasks.prepare import Call, Draft, Draftable

FOR_INSERTS: Final = (
    "give all drafts and the call the same connection, as in "
    "await task.options(connection=conn).enqueue_many(drafts), or enqueue_many_sync(drafts) for a "
    "synchronous connection; or remove the option from the drafts"
)
FOR_SCHEDULES: Final = (
    "to store a schedule in a transaction, call client.set_cron_job(…, connection=conn)"
)
FOR_CANCELLATIONS: Final = (
    "to cancel in a transaction, call client.cancel_by_unique_key(…, connection=conn)"
)
FOR_LATER_JOBS: Final = (
    "Awa inserts this job later, so remove the option, or enqueue the job now with "
    "task.options(connection=conn).enqueue(…)"
)

# Only the outermost call decides. Inner calls may run in another thread, or for another database.
_is_declined: Final = ContextVar("awa_draft_connection_declined", default=False)


def using_draft_connection[F: Callable[..., Any]](method: F) -> F:
    """Make a client's `insert` or `insert_many` use the connection of its drafts."""

    @wraps(method)
    async def call(client: Any, /, *args: Any, **options: Any) -> Any:
        if (request := InsertRequest.of(client, method.__name__, args, options)) is None:
            return await method(client, *args, **options)
        return await insert(request, partial(method, client, request.given, **request.options))

    return cast("F", call)


async def insert[T](request: InsertRequest, as_usual: Callable[[], Awaitable[T]]) -> T:
    """Insert on the connection of the drafts if possible, and otherwise as usual."""
    if (connection := _shared_by(request.jobs)) is None:
        return await as_usual()
    if (inserted := await connection.insert(request)) is not None:
        return cast("T", inserted)
    with _declined():
        return await as_usual()


def insert_sync[T](request: InsertRequest, as_usual: Callable[[], T]) -> T:
    """As `insert`, for blocking code."""
    if (connection := _shared_by(request.jobs)) is None:
        return as_usual()
    if (inserted := connection.insert_sync(request)) is not None:
        return cast("T", inserted)
    with _declined():
        return as_usual()


def refuse_unused(jobs: Sequence[object], advice: str, *, used: object = None) -> None:
    """Raise ValidationError unless each draft with a connection joins its transaction on `used`."""
    for connection in filter(None, _named_by(jobs)):
        if connection.has_ended():
            raise invalid_field(
                "connection",
                f"a draft of {connection.kind} was made in a transaction that has ended",
                hint="use the draft inside its transaction, or make it without the connection",
            )
        if not connection.is_same(used):
            raise invalid_field(
                "connection",
                f"a draft of {connection.kind} names a connection that this call can't use, so "
                "the call would outlive a rollback",
                hint=advice,
            )


def _shared_by(jobs: Sequence[object]) -> NamedConnection | None:
    connections = _named_by(jobs)
    if _is_declined.get() or (first := next(connections, None)) is None or first.has_ended():
        return None
    is_shared = all(
        other is not None and first.is_same(other.given) and not other.has_ended()
        for other in connections
    )
    return first if is_shared else None


def _named_by(jobs: Sequence[object]) -> Iterator[NamedConnection | None]:
    """Yield each job's connection, or nothing for a list without drafts, which may be huge."""
    if any(issubclass(job_type, (Draft, Draftable)) for job_type in set(map(type, jobs))):
        yield from map(_connection_of, jobs)


def _connection_of(job: object) -> NamedConnection | None:
    if isinstance(job, Call):
        return job.connection
    if isinstance(job, Draftable):
        return job._draft_connection
    return _connection_of(job.args) if isinstance(job, Draft) else None


@contextmanager
def _declined() -> Iterator[None]:
    token = _is_declined.set(True)
    try:
        yield
    finally:
        _is_declined.reset(token)
