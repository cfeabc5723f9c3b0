"""Tell calls that a deploy has added from calls that take the place of recorded ones.

A probe ends where the code uses the result of a new call. Here the code gets a stand-in, and
replays once for each way in which its conditions can turn out. No step runs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final

from awa.core.outcome import TerminalError
from awa.workflows.errors import WorkflowChanged
from awa.workflows.replay import Replay
from awa.workflows.runner import run_replay

# Both answers are tried for this many conditions, which makes up to 32 replays.
VARIED_MAX_CONDITIONS: Final = 5
_CONDITIONS: Final = "bool eq ne lt le gt ge contains"
_DERIVED: Final = (
    "getitem setitem call neg abs round add radd sub rsub mul rmul truediv rtruediv floordiv mod "
    "or ror and"
)


class _Way:
    """The answers to the conditions of one replay. It is called for the result of each new call."""

    def __init__(self, answers: list[bool], *, returns_none: bool = False) -> None:
        self.answers, self.returns_none, self.asked = answers, returns_none, 0
        self.effects = self.later_effects = 0  # new steps and children, and those after a condition

    def __call__(self, is_new_effect: bool) -> object:
        self.effects += is_new_effect
        self.later_effects += is_new_effect and self.asked > 0
        return None if self.returns_none else StandIn(self)

    def answer(self) -> bool:
        """Decide a condition. Further answers alternate, so that loops end."""
        if self.asked == len(self.answers):
            self.answers.append(self.asked % 2 == 0)
        self.asked += 1
        return self.answers[self.asked - 1]


class StandIn:
    """A value that allows almost everything."""

    __slots__ = ("_way",)

    def __init__(self, way: Any) -> None:
        self._way = way

    def __getattr__(self, name: str) -> StandIn:
        if name.startswith("_"):  # libraries look for their protocols
            raise AttributeError(name)
        return self

    def __iter__(self) -> Iterator[StandIn]:
        return iter([self] * len(self))

    def __len__(self) -> int:
        return int(self._way.answer())

    def __index__(self) -> int:
        return 1

    def __format__(self, spec: str) -> str:
        return str(self)


for _name in _CONDITIONS.split():
    setattr(StandIn, f"__{_name}__", lambda self, *other: self._way.answer())
for _name in _DERIVED.split():
    setattr(StandIn, f"__{_name}__", lambda self, *args, **kwargs: self)


async def missed_calls(new_replay: Callable[[], Replay]) -> list[str]:
    """Return the keys of the recorded calls that the code misses whatever its new calls return, or
    on a way that makes other calls instead.
    """
    untried: list[list[bool]] = [[]]
    misses, effects = [], 0
    while untried:
        given = untried.pop()
        replay = await _replay(new_replay, way := _Way(list(given)))
        missed, error = missed_in(replay), replay.branches.root.error
        has_crashed = isinstance(error, Exception) and not isinstance(error, TerminalError)
        if missed and way.later_effects and not has_crashed:
            return missed
        misses.append(missed)
        effects = max(effects, way.effects)
        places = range(len(given), min(way.asked, VARIED_MAX_CONDITIONS))
        untried += [[*way.answers[:place], not way.answers[place]] for place in places]
    if all(misses):  # no stand-in can pass `is None`
        missed = missed_in(await _replay(new_replay, way := _Way([], returns_none=True)))
        misses += [missed] if way.effects >= effects else []
    return min(misses, key=len)


async def _replay(new_replay: Callable[[], Replay], way: _Way) -> Replay:
    replay = new_replay()
    replay.stand_in = way
    return await run_replay(replay)


def missed_in(replay: Replay) -> list[str]:
    """Return the keys of the recorded calls that a replay hasn't made as they were recorded."""
    unfit = [replay.error.step] if isinstance(replay.error, WorkflowChanged) else []
    return list(dict.fromkeys([*replay.unreached.missed(), *unfit]))
