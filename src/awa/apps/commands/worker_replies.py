"""The replies of a worker process to its supervisor."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from concurrent.futures import CancelledError
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import asdict
from functools import partial
from time import monotonic
from typing import Any, Final

from awa.apps.client.client import RunMethods
from awa.apps.commands.worker_burst import claimed_if_done
from awa.apps.fleet.fleet import Fleet
from awa.apps.fleet.member import Member
from awa.apps.fleet.node import FleetNode
from awa.apps.node import Node
from awa.apps.supervisor.link import SupervisorLink
from awa.apps.worker.runtime import Worker
from awa.apps.worker.support.lifetime import Lifetime
from awa.core.db import disk
from awa.core.db.errors import lacks_credentials, mapped_errors
from awa.core.db.pool import connect_like, connection
from awa.core.db.run import Connection
from awa.core.errors import AwaError, DatabaseError
from awa.core.fleet.gather import TimedBorrow, with_name
from awa.core.logs import Log
from awa.core.telemetry.metrics import Family, read_metrics
from awa.monitoring import service as monitoring
from awa.monitoring.fleet import read_gauges

# Long enough to get past two hosts of the URL that don't respond.
DATABASE_TIMEOUT_S: Final = 30.0
# Leaves time to report the other databases of a fleet if one doesn't respond.
MEMBER_TIMEOUT_S: Final = 2.0
# Kubernetes gives a probe one second by default.
WRITABLE_TIMEOUT_S: Final = 0.5

log = Log("awa.supervisor")


def replies(client: RunMethods) -> Mapping[str, Callable[..., Any]]:
    """Return a function for each request. They run in threads, while the event loop is blocked."""
    running = _running(client)
    node = _node(client)
    loop = asyncio.get_running_loop()

    def workers() -> Mapping[str, Worker]:
        return running.workers if isinstance(running, FleetNode) else {"": running}

    for worker in workers().values():
        worker.ends_its_process = True

    def add_maintenance() -> None:
        loop.call_soon_threadsafe(node._add_maintenance)

    def stopping() -> None:
        for worker in workers().values():
            worker.announce_shutdown(client.settings.shutdown_timeout_s)

    def metrics() -> list[Family]:
        next(iter(workers().values())).report_slots()  # in a fleet, each reports the totals
        return read_metrics()

    def database() -> list[Family] | None:
        try:
            if not client.settings.max_connections:
                return asyncio.run(_database_gauges(client, _connected))
            reading = _database_gauges(client, partial(_borrowed, workers()))
            return asyncio.run_coroutine_threadsafe(reading, loop).result(DATABASE_TIMEOUT_S)
        except (AwaError, TimeoutError, CancelledError) as problem:
            log.debug("the metrics of the database can't be read: %s", problem)
            return None

    def sees_database() -> bool:
        confirmed_s = max(worker.ledger.confirmed_s for worker in workers().values())
        return monotonic() - confirmed_s < client.settings.stale_after_s

    def is_locked_out() -> bool:
        problems = [worker.pool.problem for worker in workers().values()]
        return not sees_database() and all(map(lacks_credentials, problems))

    return {
        "status": lambda: asdict(running.status()),
        **_replacement_replies(running, workers, loop),
        "add_maintenance": add_maintenance,
        "stopping": stopping,
        "pool_pids": running.processes.pids,
        "handed_back": lambda: asyncio.run(_hand_back_if_blocked(workers())),
        "metrics": metrics,
        "database": database,
        "claimed_if_done": lambda maintains: _claimed_if_done(client, workers(), loop, maintains),
        "sees_database": sees_database,
        "is_locked_out": is_locked_out,
        "why_unwritable": lambda: _why_unwritable(workers(), loop),
    }


def _replacement_replies(
    running: Worker | FleetNode,
    workers: Callable[[], Mapping[str, Worker]],
    loop: asyncio.AbstractEventLoop,
) -> dict[str, Callable[..., Any]]:
    def stop_claiming() -> None:
        loop.call_soon_threadsafe(running.stop_claiming)
        for worker in workers().values():
            worker.watchdog.note_retirement()

    def replacement_waits(reason: str | None) -> None:
        for worker in workers().values():
            worker.watchdog.note_replacement_wait(reason)

    def waive_job_limit(is_waived: bool) -> bool:
        lifetime = next(iter(workers().values())).lifetime  # a fleet's workers share it
        assert lifetime is not None
        lifetime.waive_job_limit(is_waived=is_waived)
        return True

    return {
        "stop_claiming": stop_claiming,
        "replacement_waits": replacement_waits,
        "waive_job_limit": waive_job_limit,
    }


def _why_unwritable(workers: Mapping[str, Worker], loop: asyncio.AbstractEventLoop) -> str | None:
    """Return the cause if no database can be written. Heartbeats show if none can be reached."""

    async def check() -> str | None:
        cause = None
        for pool in [worker.pool for worker in workers.values()]:
            if not (cause := await disk.why_unwritable(pool, partial(connection, pool))):
                break
        return cause

    try:
        return asyncio.run_coroutine_threadsafe(check(), loop).result(WRITABLE_TIMEOUT_S)
    except (AwaError, TimeoutError, CancelledError) as problem:
        log.debug("can't check whether the database accepts writes: %s", problem)
        return None


def limit_lifetime(
    client: RunMethods, limits: tuple[int | None, int | None], link: SupervisorLink
) -> None:
    """Stop claiming at these limits of jobs and bytes, and ask the supervisor for a replacement."""
    running = _running(client)
    lifetime = Lifetime(*limits, running.processes.pids, partial(link.send, "limit"))
    if isinstance(running, FleetNode):
        running.set_lifetime(lifetime)
    else:
        running.lifetime = lifetime


def _node(client: RunMethods) -> Node | FleetNode:
    assert isinstance(client._node, Node | FleetNode)
    return client._node


def _running(client: RunMethods) -> Worker | FleetNode:
    node = _node(client)
    return node.worker if isinstance(node, Node) else node


def _claimed_if_done(
    client: RunMethods,
    workers: Mapping[str, Worker],
    loop: asyncio.AbstractEventLoop,
    maintains: bool,
) -> int | None:
    if isinstance(client, Fleet) and len(workers) < len(client._served):
        return None  # a database that hasn't responded yet may have jobs
    checking = claimed_if_done(workers.values(), maintains=maintains)
    try:
        return asyncio.run_coroutine_threadsafe(checking, loop).result()
    except CancelledError:  # by the end of the process
        return None


async def _hand_back_if_blocked(workers: Mapping[str, Worker]) -> int:
    async def hand_back(name: str) -> int:
        try:
            return await workers[name].watchdog.hand_back_if_blocked()
        except AwaError as error:
            log.warning("running jobs can't be requeued: %s", with_name(name, error).message)
            return 0

    return sum(await asyncio.gather(*map(hand_back, workers)))


async def _database_gauges(
    client: RunMethods, borrow: Callable[[RunMethods], AbstractAsyncContextManager[Connection]]
) -> list[Family]:
    async with asyncio.timeout(DATABASE_TIMEOUT_S):
        if isinstance(client, Fleet):
            direct = {name: partial(borrow, member) for name, member in client._served.items()}
            return await read_gauges(
                {name: TimedBorrow(connect, MEMBER_TIMEOUT_S) for name, connect in direct.items()}
            )
        async with borrow(client) as conn:
            await monitoring.update_gauges(conn)
    return read_metrics(of_database=True)


@asynccontextmanager
async def _connected(client: RunMethods) -> AsyncIterator[Connection]:
    with mapped_errors():
        async with await connect_like(client.pool) as conn:
            yield conn


def _borrowed(
    workers: Mapping[str, Worker], client: RunMethods
) -> AbstractAsyncContextManager[Connection]:
    """Borrow a connection of the worker, because a budget has no room for a further one."""
    if (worker := workers.get(client.name if isinstance(client, Member) else "")) is None:
        raise DatabaseError("the worker hasn't reached this database yet")
    return connection(worker.pool)
