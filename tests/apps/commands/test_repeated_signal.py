"""Signals that stop a long-running command."""

import asyncio
import signal
from unittest.mock import Mock

from awa.toolkit.cli.output import Output
from awa.toolkit.cli.signals import until_stopped


async def test_signal_that_a_wrapper_repeats_at_once_counts_as_one() -> None:
    killed, announced = asyncio.Event(), asyncio.Event()
    out = Mock(Output, say=lambda words: announced.set(), is_terminal=False)

    async def kill() -> None:
        killed.set()
        await asyncio.Event().wait()

    with until_stopped(out, "Stopping.", end_now=kill) as stop:
        stop._end = lambda number: None  # type: ignore[method-assign]
        stop.handle(signal.SIGTERM)
        signal.raise_signal(signal.SIGTERM)
        assert not announced.is_set()
        await announced.wait()
        assert stop.requested.is_set()
        assert not killed.is_set()
        signal.raise_signal(signal.SIGTERM)
        await killed.wait()
