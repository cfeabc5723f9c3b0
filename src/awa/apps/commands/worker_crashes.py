"""The part of a process of `awa worker run` in dealing with crashes."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import Any, Final, TypeAlias

from awa.apps.client.client import AsyncClient, RunMethods
from awa.apps.commands.worker_databases import select_databases
from awa.apps.fleet.fleet import Fleet
from awa.apps.fleet.node import FleetNode
from awa.apps.node import Node
from awa.apps.supervisor.link import SupervisorLink
from awa.apps.worker.process_kind import Application, KindProcesses
from awa.apps.worker.runtime import Worker
from awa.core.db import run
from awa.core.db.errors import mapped_errors
from awa.core.db.pool import Pool, connect_like, connection
from awa.core.db.run import Connection
from awa.core.engine import metrics
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.toolkit.cli.options import Options

DATABASE_TIMEOUT_S: Final = 5.0

_Borrow: TypeAlias = Callable[[], AbstractAsyncContextManager[Connection]]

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
    for member in client._served.values() if isinstance(client, Fleet) else [client]:
        await member._connector.open(wait=False)  # an outage must not look like a failed import
    return _pools(client)


def _pools(client: RunMethods) -> list[Pool]:
    members = client._served.values() if isinstance(client, Fleet) else [client]
    return [member.pool for member in members]


def _workers(client: RunMethods) -> list[Worker]:
    node = client._node
    assert isinstance(node, Node | FleetNode)
    return [node.worker] if isinstance(node, Node) else list(node.workers.values())


def replace_for_suspects(client: RunMethods, link: SupervisorLink) -> None:
    """Ask the supervisor for a replacement when a suspect needs this process for itself."""
    probation = _workers(client)[0].suspects.probation
    probation.ask_for_replacement = lambda why: link.send("limit", ("suspect", why))


def vouch(client: RunMethods, loop: asyncio.AbstractEventLoop, runtime_ids: list[str]) -> None:
    """Send heartbeats for silent processes, on this worker's connections. Runs in a thread."""
    borrows = [partial(connection, worker.pool) for worker in _workers(client)]
    asyncio.run_coroutine_threadsafe(_vouch(borrows, runtime_ids), loop).result()


def stand_in(client: RunMethods, link: SupervisorLink) -> None:
    """Send heartbeats for silent processes, and do nothing else, until this process is killed."""

    def reply(runtime_ids: list[str]) -> None:
        asyncio.run(_vouch([partial(_connected, pool) for pool in _pools(client)], runtime_ids))

    link.started(0.0, {"vouch": reply})
    threading.Event().wait()


@asynccontextmanager
async def _connected(pool: Pool) -> AsyncIterator[Connection]:
    with mapped_errors():
        async with await connect_like(pool) as conn:
            yield conn


async def _vouch(borrows: Sequence[_Borrow], runtime_ids: list[str]) -> None:
    async def send(borrow: _Borrow) -> None:
        try:
            async with asyncio.timeout(DATABASE_TIMEOUT_S), borrow() as conn:
                await run.count(conn, "worker/vouch", {"ids": runtime_ids})
        except (AwaError, TimeoutError) as problem:  # the supervisor asks again
            log.debug("the heartbeat of a silent process can't be sent: %s", problem)

    await asyncio.gather(*map(send, borrows))


def store_crashes(client: RunMethods, reports: Sequence[Mapping[str, Any]]) -> list[str]:
    """Store the supervisor's reports, and return the runtimes that a database knew.

    Runs in a thread, so it also works while the event loop is blocked.
    """
    members = client._served.values() if isinstance(client, Fleet) else [client]

    async def in_each_database() -> list[list[str]]:
        return await asyncio.gather(*(_store(member.pool, reports) for member in members))

    stored = [runtime for known in asyncio.run(in_each_database()) for runtime in known]
    metrics.DECLARED_DEAD.add(len(stored))
    return stored


async def _store(pool: Pool, reports: Sequence[Mapping[str, Any]]) -> list[str]:
    stored = []
    try:
        with mapped_errors():
            async with asyncio.timeout(DATABASE_TIMEOUT_S), await connect_like(pool) as conn:
                for report in reports:
                    for runtime, started in report["started"].items():
                        params = {**report, "runtime": runtime, "started": started}
                        if await run.value(conn, "awa.report_crash", params):
                            stored.append(runtime)
    except (AwaError, TimeoutError) as problem:  # the supervisor asks again
        log.debug("a crash can't be reported yet: %s", problem)
    return stored
