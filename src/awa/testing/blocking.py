"""Synchronous versions of the test helpers, such as `drain` and `run_job`."""

import inspect
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import wraps
from typing import Any, Concatenate, Unpack

from awa.apps.client.blocking import Client
from awa.apps.client.client import AsyncClient
from awa.bridge import at_once
from awa.bridge.recognise import bridged
from awa.core.errors import Conflict, invalid_field
from awa.core.job import Job
from awa.testing import django
from awa.testing.databases import elsewhere, reset
from awa.testing.draining import drain
from awa.testing.enqueued import EnqueuedOptions, Kind, assert_enqueued, find_enqueued
from awa.testing.running import run_job


def _blocking[**P, T](
    function: Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]],
    *,
    needs_commit: bool = False,
) -> Callable[Concatenate[Client | AsyncClient, P], T]:
    """Return a synchronous version of a helper, for an `awa.Client` or a Django client."""

    @wraps(function)
    def call(client: Client | AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> T:
        if isinstance(client, AsyncClient) and django.is_django(client.tasks):
            if needs_commit and django.run_blocking(django.in_transaction(client)):
                raise Conflict(f"{function.__name__} {django.UNCOMMITTED}", hint=django.COMMIT_HINT)
            return django.run_blocking(function(client, *args, **kwargs))
        if not isinstance(client, Client):
            raise invalid_field(
                "client",
                f"expected an awa.Client, got {type(client).__name__}",
                hint=f"await {function.__name__}(…), or pass the client of use_database_sync",
            )
        return client._portal.run(function(client.aio, *args, **kwargs))

    about = f"The synchronous version of `{function.__name__}`, for `awa.Client` and Django."
    call.__doc__ = f"{about}\n\n{inspect.getdoc(function)}"
    return call


drain_sync = _blocking(drain, needs_commit=True)
reset_sync = _blocking(reset, needs_commit=True)
run_job_sync = _blocking(run_job)


def assert_enqueued_sync(
    where: Any, kind: Kind = None, **expected: Unpack[EnqueuedOptions]
) -> list[Job[Any]]:
    """Assert in a synchronous test that matching jobs have been enqueued.

    Args:
        where: An `awa.Client`, a Django client, or a connection that `awa.bridge.insert_job_sync`
            accepts.
        kind: A task, the name of a kind, or an argument class. By default, any kind matches.
        queue: The queue that the jobs must be in.
        args: A mapping with some of the expected arguments, or an instance with all of them.
        tag: A tag that the jobs must have.
        priority: The priority that the jobs must have.
        state: The state that the jobs must be in. By default, available, scheduled and retryable
            jobs match.
        count: The exact number of matching jobs. By default, there must be at least one.

    Returns:
        The matching jobs, oldest first.

    Raises:
        AssertionError: If the expected jobs aren't found. The message lists the existing jobs.
        ValueError: If `state` isn't a job state.
        ValidationError: If another condition is invalid.
    """
    if isinstance(where, Client):
        return where._portal.run(assert_enqueued(where.aio, kind, **expected))
    if isinstance(where, AsyncClient) and django.is_django(where.tasks):
        return django.run_blocking(assert_enqueued(where, kind, **expected))
    return at_once(find_enqueued(bridged(where, blocking=True), None, kind, expected))


@contextmanager
def use_database_sync(client: Client | AsyncClient, url: str) -> Iterator[Client]:
    """Point the application's client at a test database during a `with` block.

    Args:
        client: The application's client, synchronous or async.
        url: The URL of the test database.

    Yields:
        An `awa.Client` for the test database, even if the application's client is async.
    """
    if isinstance(client, Client):
        with elsewhere(client.aio, url), client:
            yield client
        return
    with elsewhere(client, url), Client(url, settings=client.settings, app=client.app) as blocking:
        blocking.aio.tasks = client.tasks
        blocking.aio.declared_rules = client.declared_rules
        client._connector.producer = blocking.aio
        try:
            yield blocking
        finally:
            blocking._portal.run(client.close())
