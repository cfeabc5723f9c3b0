"""`awa worker run --reload`: restart the worker processes when a Python file changes."""

import asyncio
import logging
from collections.abc import Callable
from contextlib import aclosing
from os import sep
from pathlib import Path

import watchfiles

from awa.apps.supervisor.supervisor import StartFailed, Supervisor
from awa.core.units.formatting import quantity
from awa.toolkit.cli.output import Output


async def keep_reloading(
    supervisor: Supervisor, out: Output, show: Callable[[StartFailed], None]
) -> None:
    """Run workers until this is cancelled. One that can't start is tried again after a change."""

    async def start() -> None:
        try:
            await supervisor.start()
        except StartFailed as failure:
            show(failure)
            out.event({"reload": {"waiting": True}}, "Waiting for a change of a Python file.")

    logging.getLogger("watchfiles").setLevel(logging.WARNING)  # it would repeat each change
    here = Path.cwd()
    watching = watchfiles.awatch(
        here, watch_filter=watchfiles.PythonFilter(), ignore_permission_denied=True
    )
    async with aclosing(watching), asyncio.TaskGroup() as group:
        starting = group.create_task(start())
        async for changes in watching:
            files = sorted({path.removeprefix(f"{here}{sep}") for _, path in changes})
            subject = files[0] if len(files) == 1 else quantity(len(files), "file")
            out.event({"reload": {"changed": files}}, f"{subject} changed. Reloading.")
            starting.cancel()
            await asyncio.wait([starting])
            await supervisor.stop()
            starting = group.create_task(start())
