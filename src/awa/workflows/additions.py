"""Show that the calls which a deploy adds can't take the place of recorded ones.

`look_ahead` stops a workflow only on evidence. Before a deploy, a doubt is enough for a warning, so
every way in which the new calls can turn out has to reach the recorded calls.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any, Final, NoReturn
from weakref import ref

from awa.core.context import CURRENT_REPLAY
from awa.core.interpreter.bytecode import tests_identity
from awa.core.outcome import TerminalError
from awa.workflows.look_ahead import StandIn, missed_in
from awa.workflows.replay import Replay
from awa.workflows.runner import run_replay

WAYS_MAX_REPLAYS: Final = 500
_TOO_MANY: Final = "the new calls can turn out in too many ways to try them all"


class _Way:
    """The choices of one replay. It is called for the result of each new call."""

    def __init__(self, replay: Replay, choices: list[int], errors: list[type[Exception]]) -> None:
        self.replay, self.choices, self._errors = replay, choices, errors
        self.options: list[int] = []  # how many each choice had
        self.raised: Exception | None = None  # unless another call has followed
        self.doubt: tuple[list[str], str] | None = None  # what was unreached, and the reason
        self._stand_ins: list[ref[_StandIn]] = []

    def __call__(self, is_new_effect: bool) -> object:
        self.raised = None
        if self.replay.open_races:
            self.give_up("the check can't tell who wins a race with a new call")
        frame = inspect.currentframe()
        while frame is not None and frame.f_code is not run_replay.__code__:
            self._refuse_hidden_test(frame)
            frame = frame.f_back
        stand_in = _StandIn(self)
        if choice := self._choose(1 + len(self._errors)):
            kind = self._errors[choice - 1]
            self.raised = kind.__new__(kind)
            self.raised.args = (stand_in,)
            raise self.raised
        self._stand_ins.append(ref(stand_in))
        return stand_in

    def answer(self) -> bool:
        """Decide a condition."""
        return bool(self._choose(2))

    def _choose(self, options: int) -> int:
        """Return the number of an option. Nothing is varied after the last recorded call."""
        if not self.replay.unreached.missed():
            self.replay.stop(None)
        if len(self.options) == WAYS_MAX_REPLAYS:
            self.give_up(_TOO_MANY)
        if len(self.options) == len(self.choices):
            self.choices.append(0)
        self.options.append(options)
        return self.choices[len(self.options) - 1]

    def give_up(self, reason: str) -> NoReturn:
        """End the replay, because the code may do what no way shows."""
        self._note_doubt(reason)
        self.replay.stop(None)

    def _note_doubt(self, reason: str) -> None:
        if self.doubt is None and (missed := self.replay.unreached.missed()):
            self.doubt = missed, reason

    def trace(self, frame: FrameType, event: str, argument: object) -> Any:
        """Watch the lines that run while the code holds a stand-in."""
        if CURRENT_REPLAY.get() is not self.replay or not _is_application(frame):
            return None
        if event == "line" and any(held() is not None for held in self._stand_ins):
            self._refuse_hidden_test(frame)
        return self.trace

    def _refuse_hidden_test(self, frame: FrameType) -> None:
        """Note a line with `is`, `match` or `isinstance`, which no stand-in can answer."""
        if _is_application(frame) and tests_identity(frame.f_code, frame.f_lineno):
            place = f"{frame.f_code.co_name}, line {frame.f_lineno}"
            self._note_doubt(f"the check can't vary a test of identity or class ({place})")


def _is_application(frame: FrameType) -> bool:
    """Return whether a frame belongs to the workflow's coroutines, or to what they call."""
    if _package(frame) in sys.stdlib_module_names:
        return False
    caller: FrameType | None = frame
    while caller is not None and _package(caller) != "awa":
        if caller.f_code.co_flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR):
            return True
        caller = caller.f_back
    return False


def _package(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


class _StandIn(StandIn):
    """A stand-in that makes up no values."""

    __slots__ = ("__weakref__",)

    def __iter__(self) -> Iterator[StandIn]:
        return iter([self] * self._way.answer())

    def __format__(self, spec: str) -> str:
        return repr(self)

    def _convert(self) -> Any:
        self._way.give_up("the check can't vary a new call's outcome as a length, text or key")

    __len__ = __index__ = __hash__ = __str__ = _convert


async def endangered_calls(new_replay: Callable[[], Replay]) -> tuple[list[str], str]:
    """Return the keys of the recorded calls that the code may miss, and the reason.

    An error of a new call may fail the workflow, if no other call follows it.
    """
    errors: list[type[Exception]] = [TerminalError]
    for kind in errors:
        errors += [subclass for subclass in kind.__subclasses__() if subclass not in errors]
    untried: list[list[int]] = [[]]
    for _ in range(WAYS_MAX_REPLAYS):
        given = untried.pop()
        way = _Way(replay := new_replay(), list(given), [*errors, TimeoutError])
        replay.stand_in, tracer = way, sys.gettrace()
        sys.settrace(way.trace)
        try:
            await run_replay(replay)
        finally:
            sys.settrace(tracer)
        if way.doubt is not None:
            return way.doubt
        has_failed = way.raised is not None and replay.branches.root.error is way.raised
        if (missed := missed_in(replay)) and not has_failed:
            return missed, "a result or an error of a new call leads past it" if way.options else ""
        for place in range(len(given), len(way.options)):
            untried += [[*way.choices[:place], other] for other in range(1, way.options[place])]
        if not untried:
            return [], ""
    return new_replay().unreached.missed(), _TOO_MANY
