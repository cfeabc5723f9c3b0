"""Starlette and FastAPI: a client that lives as long as the application.

app = FastAPI(lifespan=lifespan(client, [("email", 50)]))

@app.post("/orders")
async def order(awa: Annotated[AsyncClient, Depends(client_of)]) -> …: …
"""

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any, TypeAlias

from starlette.requests import HTTPConnection

from awa.apps.client.client import AsyncClient
from awa.core.errors import Conflict

Lifespan: TypeAlias = Callable[[Any], AbstractAsyncContextManager[Mapping[str, Any]]]
Inner: TypeAlias = Callable[[Any], AbstractAsyncContextManager[Mapping[str, Any] | None]]


def lifespan(
    client: AsyncClient | Callable[[], AsyncClient],
    queues: Iterable[Any] = (),
    *,
    roles: Iterable[str] | None = None,
    migrate: bool = False,
    inner: Inner | None = None,
) -> Lifespan:
    """Open a client when a Starlette or FastAPI application starts, and close it at shutdown.

    Request handlers get the client from `request.state.awa` or `client_of`.

    Args:
        client: The client, or a function that creates one each time the application starts.
        queues: The queues to work on in the web process, as for `AsyncClient.start`. Without queues
            or roles, no worker starts.
        roles: "worker", "maintenance" or both, as for `AsyncClient.start`.
        migrate: Whether to migrate the schema at startup.
        inner: Your own lifespan, which runs while the client is open.

    Returns:
        The value for the application's `lifespan` argument.

    Example:
        >>> from fastapi import FastAPI
        >>> from awa.contrib.starlette import lifespan
        >>> app = FastAPI(lifespan=lifespan(client, [("email", 10)]))
    """

    @asynccontextmanager
    async def run(app: Any) -> AsyncIterator[Mapping[str, Any]]:
        opened = client if isinstance(client, AsyncClient) else client()
        async with opened:
            if migrate:
                await opened.migrate()
            worker_queues = list(queues)
            if worker_queues or roles is not None:
                await opened.start(worker_queues, roles=roles)
            if inner is None:
                yield {"awa": opened}
                return
            async with inner(app) as state:
                yield {**(state or {}), "awa": opened}

    return run


def client_of(connection: HTTPConnection) -> AsyncClient:
    """Return the application's client. In FastAPI, use it as `Depends(client_of)`.

    Args:
        connection: The current request or WebSocket.

    Returns:
        The client that `lifespan` opened.

    Raises:
        Conflict: If the application doesn't use `lifespan`.
    """
    client = getattr(connection.state, "awa", None)
    if not isinstance(client, AsyncClient):
        raise Conflict(
            "this application has no Awa client",
            hint="add one: FastAPI(lifespan=awa.contrib.starlette.lifespan(client))",
        )
    return client
