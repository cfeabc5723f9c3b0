"""Handle signals of long-running commands: the first Ctrl-C or SIGTERM stops them gracefully, the
second one at once.
"""

import asyncio
import contextlib
import os
import signal
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from typing import Any, Final

from awa.core.log_writer import writer
from awa.toolkit.cli.output import Output

_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)
# `timeout` signals both its child and the process group, so one request can arrive twice.
SAME_REQUEST_S: Final = 0.05

EndNow = Callable[[], Awaitable[None]]


class Stop:
    """A request to stop the program, and its signal."""

    def __init__(self, out: Output, words: str, end_now: EndNow | None = None) -> None:
        self._out = out
        self._words = words
        self._end_now = end_now
        self.requested = asyncio.Event()
        self.by_ctrl_c = False
        self._timer: asyncio.TimerHandle | None = None

    async def wait(self) -> None:
        """Wait until the program is asked to stop."""
        await self.requested.wait()

    async def begun(self, beginning: Coroutine[Any, Any, None]) -> bool:
        """Wait for the start of something. Returns False if the program was asked to stop first."""
        task = asyncio.ensure_future(beginning)
        requested = asyncio.ensure_future(self.requested.wait())
        try:
            await asyncio.wait((task, requested), return_when=asyncio.FIRST_COMPLETED)
            if not task.done():
                task.cancel()
            await task
        except asyncio.CancelledError:
            return False
        finally:
            requested.cancel()
            task.cancel()
        return True

    def handle(self, number: signal.Signals) -> None:
        """Handle the first signal. The second one has its usual effect, after `end_now`."""
        if self.requested.is_set():
            return
        self.by_ctrl_c = number == signal.SIGINT
        self.requested.set()
        if self._end_now is None:
            self._acknowledge()
        else:
            self._timer = asyncio.get_running_loop().call_later(SAME_REQUEST_S, self._acknowledge)

    def _acknowledge(self) -> None:
        """Show the message. From now on, a signal is a second request."""
        self._timer = None
        loop = asyncio.get_running_loop()
        for number in _SIGNALS:
            loop.remove_signal_handler(number)
            if self._end_now is not None:
                loop.add_signal_handler(number, self._handle_second, number)
        words = f"\n{self._words}" if self._out.is_terminal else self._words
        writer.add(lambda: self._out.say(words))  # the shutdown must not depend on a reader

    def _handle_second(self, number: signal.Signals) -> None:
        assert self._end_now is not None
        ending = asyncio.ensure_future(self._end_now())
        ending.add_done_callback(lambda _: self._end(number))

    def _end(self, number: signal.Signals) -> None:
        """End the program as the signal does without a handler."""
        asyncio.get_running_loop().remove_signal_handler(number)
        os.kill(os.getpid(), number)
        if number == signal.SIGTERM:  # which the first process of a container ignores
            os._exit(128 + number)

    def leave(self) -> None:
        """End as the signal requires: Ctrl-C is an interruption, SIGTERM a normal end."""
        if self.by_ctrl_c:
            raise KeyboardInterrupt


def take_sigterm_for_ctrl_c() -> None:
    """Treat SIGTERM like Ctrl-C, so that an embedded server is stopped."""
    signal.signal(signal.SIGTERM, _as_ctrl_c)


def take_hangup_for_ctrl_c() -> None:
    """Treat a closed terminal like Ctrl-C, unless the program was started with nohup."""
    if signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:
        signal.signal(signal.SIGHUP, _on_hangup)


def _on_hangup(*_: object) -> None:
    # Both the shell and the kernel send SIGHUP, and a second Ctrl-C would cut the cleanup short.
    signal.signal(signal.SIGHUP, lambda *_: None)
    _as_ctrl_c()


def _as_ctrl_c(*_: object) -> None:
    # Shells without job control let background programs ignore Ctrl-C.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    os.kill(os.getpid(), signal.SIGINT)


@contextlib.contextmanager
def until_stopped(out: Output, words: str, *, end_now: EndNow | None = None) -> Iterator[Stop]:
    """Handle Ctrl-C and SIGTERM during the block. `words` is the message that is shown then.

    `end_now` is called before a second signal ends the program.
    """
    stop = Stop(out, words, end_now)
    loop = asyncio.get_running_loop()
    for number in _SIGNALS:
        loop.add_signal_handler(number, stop.handle, number)
    try:
        yield stop
    finally:
        if stop._timer is not None:
            stop._timer.cancel()
            stop._acknowledge()
        for number in _SIGNALS:
            loop.remove_signal_handler(number)


def stop_on_hangup(stop: Stop) -> None:
    """Stop gracefully when the terminal is closed, unless the program was started with nohup."""
    if signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:
        asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, stop.requested.set)


def stop_on_sigterm(out: Output) -> Stop:
    """Stop at SIGTERM, however often it is sent. A supervisor decides when to end at once."""
    stop = Stop(out, "")
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.requested.set)
    stop_on_hangup(stop)
    return stop
