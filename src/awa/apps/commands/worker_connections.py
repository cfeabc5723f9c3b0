"""The connections of one process of `awa worker run`."""

import asyncio
import math
import os
from collections.abc import Coroutine
from time import monotonic
from typing import Any, Final

from awa.apps.client.client import AsyncClient
from awa.apps.commands.worker_exit import limit_exit
from awa.apps.supervisor.link import MAINTENANCE, SupervisorLink
from awa.apps.worker.running.event_loop import run_worker_loop
from awa.core.db.budget import LAYOUT, Layout
from awa.core.db.errors import is_refusal
from awa.core.db.own_pool import REFUSED_LOG_INTERVAL_S
from awa.core.errors import AwaError, DatabaseError
from awa.core.logs import Log

REFUSED_RETRY_S: Final = 0.5

log = Log("awa.worker")


def run_within_budget[T](
    client: AsyncClient, link: SupervisorLink, main: Coroutine[Any, Any, T]
) -> T:
    """Run `main` with this process's share of AWA_MAX_CONNECTIONS, once the server has room."""
    config = link.config
    is_maintenance = config.number == MAINTENANCE
    layout = Layout(config.processes, config.maintenance_apart, is_maintenance, os.getppid())

    async def start() -> T:
        LAYOUT.set(layout)
        layout.share(client.settings.max_connections)  # refuses a budget before connecting
        link.send("overlaps", layout.overlaps(client.settings.max_connections))
        await _wait_for_room(client)
        return await main

    try:
        result = run_worker_loop(start())
    except AwaError:
        main.close()  # it may not have begun
        raise
    limit_exit(client.settings.shutdown_timeout_s)
    return result


async def _wait_for_room(client: AsyncClient) -> None:
    """Connect. If the server has no free connection, wait until another program closes one."""
    logged_s = -math.inf
    while True:
        try:
            return await client.open()
        except DatabaseError as error:
            if not is_refusal(error):
                raise
            if monotonic() >= logged_s + REFUSED_LOG_INTERVAL_S:
                logged_s = monotonic()
                log.warning("%s. Waiting for one. To avoid this, %s", error.message, error.hint)
        await asyncio.sleep(REFUSED_RETRY_S)
