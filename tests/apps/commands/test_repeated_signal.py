"""Signals that stop a long-running command."""

import asyncio
import signal

from awa.toolkit.cli.output import Output
from awa.toolkit.cli.signals import SAME_REQUEST_S, until_stopped


async def test_signal_that_a_wrapper_repeats_at_once_counts_as_one() -> None:
    killed = asyncio.Event()

    async def kill() -> None:
        killed.set()
        await asyncio.Event().wait()

    with until_stopped(Output(as_json=False), "Stopping.", end_now=kill) as stop:
        stop._end = lambda number: None  # type: ignore[method-assign]
        stop.handle(signal.SIGTERM)
        signal.raise_signal(signal.SIGTERM)
        await asyncio.sleep(2 * SAME_REQUEST_S)
        assert stop.requested.is_set()
        assert not killed.is_set()
        signal.raise_signal(signal.SIGTERM)
        await killed.wait()
