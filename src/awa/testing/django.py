"""Run the jobs of Django's client in the test's thread, which has its connection and transaction.

Nothing here imports Django for other clients.
"""

import asyncio
import sys
from collections.abc import Callable, Coroutine
from typing import Any, Final, cast

from psycopg.conninfo import conninfo_to_dict

from awa.apps.client.client import AsyncClient
from awa.apps.worker.support.threads import Threads
from awa.core.db.urls import checked
from awa.core.logs import Log
from awa.core.tasks.task import Tasks

log = Log("awa")


UNCOMMITTED: Final = "can't reach the jobs of Django's open transaction, such as a TestCase's"
COMMIT_HINT: Final = "use a TransactionTestCase, or awa.testing.eager"


def is_django(tasks: Tasks) -> bool:
    """Return whether these are the tasks of Django's client."""
    handlers = sys.modules.get("awa.contrib.django.handlers")
    return handlers is not None and isinstance(tasks, handlers.DjangoTasks)


def warn_about_other_database(tasks: Tasks, url: str) -> None:
    """Warn if Django enqueues these tasks in another database than the one at `url`."""
    databases = cast("Any", tasks).databases() if is_django(tasks) else {}
    for alias, conninfo in databases.items():
        if _address(conninfo) != _address(checked(url)):
            log.warning(
                "use_database doesn't redirect Django's tasks: enqueue() still writes to "
                "DATABASES[%r]; test them in a TransactionTestCase, without use_database",
                alias,
            )


def _address(conninfo: str) -> tuple[object, ...]:
    params = conninfo_to_dict(conninfo)
    return params.get("host"), params.get("port", "5432"), params.get("dbname")


def threads_for(tasks: Tasks) -> Threads:
    """Return the threads in which a test runs the synchronous handlers of these tasks."""
    return _OrmThread() if is_django(tasks) else Threads()


def run_blocking[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine whose calls of the ORM return to this thread.

    Awa's pool is closed afterwards, so that Django can drop its test database.
    """
    from asgiref.sync import async_to_sync

    async def run() -> T:
        return await work

    try:
        return async_to_sync(run)()
    finally:
        work.close()


async def in_transaction(client: AsyncClient) -> bool:
    """Return whether the client enqueues in a transaction of Django that is still open."""
    if (alias := getattr(client._connector, "alias", None)) is None:
        return False
    from asgiref.sync import sync_to_async
    from django.db import connections

    return await sync_to_async(lambda: bool(connections[alias].in_atomic_block))()


class _OrmThread(Threads):
    def submit(self, function: Callable[..., Any], *arguments: Any) -> asyncio.Future[Any]:
        from asgiref.sync import sync_to_async

        def call() -> tuple[Any, BaseException | None]:
            try:
                return function(*arguments), None
            except BaseException as problem:  # futures don't accept all exceptions
                return None, problem

        return asyncio.ensure_future(sync_to_async(call)())
