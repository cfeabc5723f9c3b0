"""Show that a command is still working, if its queries take a while."""

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from time import monotonic
from typing import Final

from rich.console import Console

from awa.core.query.finding import progress
from awa.core.support.waiting import wait
from awa.core.units.formatting import Count
from awa.toolkit.cli.output import Output

SHOWN_AFTER_S: Final = 1.0
UPDATE_EVERY_S: Final = 0.5


@asynccontextmanager
async def activity(out: Output, label: str) -> AsyncIterator[None]:
    """Show the time and the rows read during the block, if standard error is a terminal."""
    if out.as_json or not sys.stderr.isatty():
        yield
        return
    ended = asyncio.Event()
    with progress.watching() as searched:
        showing = asyncio.create_task(_show(label, searched, ended))
        try:
            yield
        finally:
            ended.set()
            await showing


async def _show(label: str, searched: progress.SearchProgress, ended: asyncio.Event) -> None:
    began_s = monotonic()

    def text() -> str:
        read = f", {Count(searched.rows, 'about').words()} rows read" if searched.rows else ""
        return f"{label}… {monotonic() - began_s:.0f} s{read}. Press Ctrl-C to stop."

    if await wait(ended, SHOWN_AFTER_S):
        return
    with Console(stderr=True).status(text()) as status:
        while not await wait(ended, UPDATE_EVERY_S):
            status.update(text())
