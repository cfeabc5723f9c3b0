"""Show that the calls which a deploy adds can't take the place of recorded ones.

`look_ahead` stops a workflow only on evidence. Before a deploy, a doubt is enough for a warning, so
every way in which the new calls can turn out has to reach the recorded calls, or to fail the
workflow without a call of its own.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any, Final, NoReturn
from weakref import ref

from awa.core.context import CURRENT_REPLAY
from awa.core.interpreter.bytecode import is_at_raise, tests_identity, tests_none
from awa.core.outcome import TerminalError
from awa.workflows.look_ahead import StandIn, missed_in
from awa.workflows.replay import Replay
from awa.workflows.runner import run_replay

WAYS_MAX_REPLAYS: Final = 500
_TOO_MANY: Final = "the new calls can turn out in too many ways to try them all"


class _Way:
    """The choices of one replay. It is called for the result of each new call."""

    def __init__(
        self, replay: Replay, choices: list[int], errors: list[type[Exception]], *, tries_none: bool
    ) -> None:
        self.replay, self.choices, self._errors = replay, choices, errors
        self.options: list[int] = []  # how many each choice had
        self.doubt: tuple[list[str], str] | None = None  # what was unreached, and the reason
        self.has_none_test = False
        self._tries_none, self._has_given_none = tries_none, False
        self._raised: list[Exception] = []
        self._stand_ins: list[ref[_StandIn]] = []

    def __call__(self, is_new_effect: bool) -> object:
        if self.replay.open_races:
            self.give_up("the check can't tell who wins a race with a new call")
        frame = inspect.currentframe()
        while frame is not None and frame.f_code is not run_replay.__code__:
            self._refuse_hidden_test(frame)
            frame = frame.f_back
        stand_in = _StandIn(self)
        if choice := self._choose(1 + len(self._errors)):
            kind = self._errors[choice - 1]
            self._raised.append(error := kind.__new__(kind))
            error.args = (stand_in,)
            raise error
        self._stand_ins.append(ref(stand_in))
        return self.or_none(stand_in)

    def or_none(self, stand_in: StandIn) -> StandIn | None:
        """Decide whether a result, or a part of one, is None."""
        if self._tries_none and self.answer():
            self._has_given_none = True
            return None
        return stand_in

    def has_failed(self) -> bool:
        """Return whether the function has raised an error that a real result would cause too."""
        error = self.replay.branches.root.error
        if self.replay.error is not None and self.replay.outcome == "stopped":
            return False
        if isinstance(error, TerminalError) or error in self._raised:
            return True
        if not isinstance(error, Exception) or (last := error.__traceback__) is None:
            return False
        if self._has_given_none and isinstance(error, TypeError | AttributeError):
            return "NoneType" in str(error)
        while last.tb_next is not None:
            last = last.tb_next
        # Elsewhere, a library may have refused the stand-in.
        is_own = last.tb_frame.f_code.co_flags & inspect.CO_COROUTINE
        return bool(is_own) and _package(last.tb_frame) != "awa" and is_at_raise(last)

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
        if not _is_application(frame):
            return
        self.has_none_test |= tests_none(frame.f_code, frame.f_lineno)
        if tests_identity(frame.f_code, frame.f_lineno):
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

    def __getattr__(self, name: str) -> Any:
        return self._way.or_none(super().__getattr__(name))

    def _part(self, *args: object, **kwargs: object) -> Any:
        return self._way.or_none(self)

    __getitem__ = __call__ = _part

    def __iter__(self) -> Iterator[StandIn]:
        return iter([self._part()] if self._way.answer() else [])

    def __format__(self, spec: str) -> str:
        return repr(self)

    def _convert(self) -> Any:
        self._way.give_up("the check can't vary a new call's outcome as a length, text or key")

    __len__ = __index__ = __hash__ = __str__ = _convert


async def endangered_calls(
    new_replay: Callable[[], Replay], *, tries_none: bool = False
) -> tuple[list[str], str]:
    """Return the keys of the recorded calls that the code may miss, and the reason.

    A way may fail the workflow, if another way makes all of its calls and reaches the recorded
    ones. None multiplies the ways, so it is only tried if the code tests for it.
    """
    errors: list[type[Exception]] = [TerminalError]
    for kind in errors:
        errors += [subclass for subclass in kind.__subclasses__() if subclass not in errors]
    untried: list[list[int]] = [[]]
    added: list[set[str]] = []  # the new calls of each way that reaches the recorded ones
    failed: list[tuple[set[str], tuple[list[str], str]]] = []
    for _ in range(WAYS_MAX_REPLAYS):
        given, replay = untried.pop(), new_replay()
        await _try(way := _Way(replay, list(given), [*errors, TimeoutError], tries_none=tries_none))
        if way.doubt is not None:
            return way.doubt
        if way.has_none_test and not tries_none:
            return await endangered_calls(new_replay, tries_none=True)
        reason = "a result or an error of a new call leads past it" if way.options else ""
        if not (missed := missed_in(replay)):
            added.append(replay.unreached.new_keys)
        elif way.has_failed():
            failed.append((replay.unreached.new_keys, (missed, reason)))
        else:
            return missed, reason
        for place in range(len(given), len(way.options)):
            untried += [[*way.choices[:place], other] for other in range(1, way.options[place])]
        if not untried:
            unsafe = (found for calls, found in failed if not any(map(calls.issubset, added)))
            return next(unsafe, ([], ""))
    return new_replay().unreached.missed(), _TOO_MANY


async def _try(way: _Way) -> None:
    way.replay.stand_in, tracer = way, sys.gettrace()
    sys.settrace(way.trace)
    try:
        await run_replay(way.replay)
    finally:
        sys.settrace(tracer)
