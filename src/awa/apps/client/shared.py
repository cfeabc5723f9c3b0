"""`awa.shared_task`, which declares a task without a client."""

from typing import Final, cast

from awa.apps.client.discovery import SHARED
from awa.apps.client.function_task import ChecksConnections, Eager, TaskClient
from awa.apps.client.tasks import TaskMethods
from awa.core.errors import Conflict


class _AnyClient(TaskMethods):
    """Stands in for the client that shared tasks enqueue through."""

    def __init__(self) -> None:
        self.tasks = SHARED

    def _connected(self) -> TaskMethods | None:
        if SHARED.client is None and SHARED.find_client is not None:
            SHARED.find_client()
        return cast("TaskMethods | None", SHARED.client)

    @property
    def _places_jobs(self) -> bool:  # type: ignore[override]
        return self._producer()._places_jobs

    @property
    def _eager(self) -> Eager | None:  # type: ignore[override]
        client = self._connected()
        return None if client is None else client._eager

    def _serves_blocking_code(self) -> bool:
        client = self._connected()
        return client is None or client._serves_blocking_code()  # without one, the call raises

    def _fleet(self) -> ChecksConnections | None:
        client = self._connected()
        return None if client is None else client._fleet()

    def _producer(self) -> TaskClient:
        if (client := self._connected()) is None:
            raise Conflict(
                "shared tasks have no client yet",
                hint="call client.autodiscover_tasks() where the application creates its client",
            )
        return client._producer()


shared_task: Final = _AnyClient().task
"""As `client.task`, for packages that have no client. See `AsyncClient.autodiscover_tasks`."""
