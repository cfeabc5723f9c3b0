"""Crash handling inside a worker process of `awa worker run`."""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from concurrent.futures import CancelledError
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, Final, TypeAlias

from awa.apps.client.client import AsyncClient, RunMethods
from awa.apps.commands.worker_databases import select_databases
from awa.apps.fleet.fleet import Fleet
from awa.apps.fleet.node import FleetNode
from awa.apps.node import Node
from awa.apps.supervisor.link import SupervisorLink
from awa.apps.worker.processes.kind import Application, KindProcesses
from awa.apps.worker.runtime import Worker
from awa.core.db import run
from awa.core.db.errors import mapped_errors
from awa.core.db.pool import Pool, connect_like
from awa.core.db.run import Borrow, Connection
from awa.core.engine.observing import metrics
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.toolkit.cli.options import Options

DATABASE_TIMEOUT_S: Final = 5.0

_Work: TypeAlias = Callable[[Connection], Awaitable[None]]

log = Log("awa.supervisor")


def prepare_for_crashes(
    client: RunMethods, link: SupervisorLink, load: Callable[[], AsyncClient], options: Options
) -> None:
    """Offer processes for crashing kinds. `load` imports the application in such a process."""
    KindProcesses.load = partial(_load, load, options)
    link.send("stale_after_s", client.settings.stale_after_s)


def _load(load: Callable[[], AsyncClient], options: Options) -> Application:
    client = select_databases(load(), options)
    return Application(client.tasks, client.settings, partial(_open_pools, client))


async def _open_pools(client: RunMethods) -> list[Pool]:
    """Open the pools for handlers. They connect only when a handler uses them."""
    members = _members(client)
    for member in members:
        await member._connector.open(wait=False)
    return [member.pool for member in members]


def _members(client: RunMethods) -> Sequence[RunMethods]:
    return list(client._served.values()) if isinstance(client, Fleet) else [client]


def _workers(client: RunMethods) -> list[Worker]:
    node = client._node or client._stopping_node
    if not isinstance(node, Node | FleetNode):  # it has shut down
        return []
    return [node.worker] if isinstance(node, Node) else list(node.workers.values())


def replace_for_suspects(client: RunMethods, link: SupervisorLink) -> None:
    """Ask the supervisor for a replacement when a suspect needs this process for itself."""
    probation = _workers(client)[0].suspects.probation
    probation.ask_for_replacement = lambda reason: link.send("limit", ("suspect", reason))


def crash_replies(client: RunMethods) -> dict[str, Callable[..., Any]]:
    """Return the supervisor's requests about its other processes. Call it on the event loop."""
    loop = asyncio.get_running_loop()
    return _replies(lambda work: _on_reserved_connections(_workers(client), loop, work))


def stand_in(client: RunMethods, link: SupervisorLink) -> None:
    """Report silent and crashed processes, and do nothing else, until this process is killed."""
    borrows = [partial(_connected, member.pool) for member in _members(client)]
    link.started(0.0, _replies(lambda work: asyncio.run(_in_each_database(borrows, work))))
    threading.Event().wait()


def _replies(in_databases: Callable[[_Work], None]) -> dict[str, Callable[..., Any]]:
    def vouch(runtime_ids: list[str]) -> None:
        in_databases(partial(_vouch, runtime_ids))

    def store_crashes(reports: Sequence[Mapping[str, Any]]) -> list[str]:
        stored: list[str] = []
        in_databases(partial(_store, reports, stored))
        return stored.copy()

    return {"vouch": vouch, "crashes": store_crashes}


async def _vouch(runtime_ids: list[str], conn: Connection) -> None:
    await run.count(conn, "worker/vouch", {"ids": runtime_ids})


async def _store(reports: Sequence[Mapping[str, Any]], stored: list[str], conn: Connection) -> None:
    """Store the supervisor's reports, and add the runtimes that the database knew to `stored`."""
    for report in reports:
        for runtime, started in report["started"].items():
            params = {**report, "runtime": runtime, "started": started}
            if await run.value(conn, "awa.report_crash", params):
                stored.append(runtime)
                metrics.DECLARED_DEAD.add(1)


def _on_reserved_connections(
    workers: Sequence[Worker], loop: asyncio.AbstractEventLoop, work: _Work
) -> None:
    """Run statements from the link's thread, which must not wait for a blocked event loop."""
    if not workers:
        return
    if any(worker.watchdog.blocked_s for worker in workers):
        asyncio.run(_in_each_database([worker.reserved.from_thread for worker in workers], work))
        return
    borrows = [worker.reserved.connection for worker in workers]
    future = asyncio.run_coroutine_threadsafe(_in_each_database(borrows, work), loop)
    # A block or the end of this process has just begun, and the supervisor asks again.
    with suppress(TimeoutError, CancelledError):
        future.result(DATABASE_TIMEOUT_S)


async def _in_each_database(borrows: Sequence[Borrow], work: _Work) -> None:
    async def use(borrow: Borrow) -> None:
        try:
            with mapped_errors():
                async with asyncio.timeout(DATABASE_TIMEOUT_S), borrow() as conn:
                    await work(conn)
        except (AwaError, TimeoutError) as problem:
            log.debug("a request of the supervisor failed, and is repeated: %s", problem)

    await asyncio.gather(*map(use, borrows))


@asynccontextmanager
async def _connected(pool: Pool) -> AsyncIterator[Connection]:
    async with await connect_like(pool) as conn:
        yield conn
