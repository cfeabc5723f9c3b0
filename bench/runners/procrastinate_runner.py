"""Procrastinate 3: its schema, and an idle worker."""

import asyncio
import os
from typing import Any

import procrastinate
import protocol

POOL_SIZE = 20


def _app(request: protocol.Request) -> procrastinate.App:
    connector = procrastinate.PsycopgConnector(
        conninfo=request.url, min_size=POOL_SIZE, max_size=POOL_SIZE
    )
    return procrastinate.App(connector=connector)


async def install(request: protocol.Request) -> dict[str, Any]:
    """Create its schema."""
    app = _app(request)
    async with app.open_async():
        await app.schema_manager.apply_schema_async()
    return {}


async def run_worker_defaults(request: protocol.Request) -> dict[str, Any]:
    """Run a worker with default settings and `count` queues until standard input is closed."""
    app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=request.url))
    queues = [f"queue{number}" for number in range(request.count)]
    app.task(name="noop", queue=queues[0])(_nothing)
    async with app.open_async():
        running = app.run_worker_async(queues=queues, install_signal_handlers=False)
        worker = asyncio.create_task(running)
        protocol.emit("ready", pid=os.getpid())
        await protocol.until_input_ends()
        worker.cancel()
    return {}


async def _nothing(**arguments: Any) -> None:
    assert arguments


if __name__ == "__main__":
    protocol.run({"install": install, "run_worker_defaults": run_worker_defaults})
