"""Keep a workflow from giving up on a signal that has been accepted.

A journal is loaded before the replay, and lacks signals from open transactions. So a workflow polls
for signals before a timer ends a `receive`. If the workflow then ends, it polls once more, and
later senders are refused.
"""

from collections.abc import Callable, Iterable
from itertools import takewhile
from math import inf
from typing import Final, Protocol

from awa.core.logs import Log
from awa.workflows.replay.branches import Branch
from awa.workflows.replay.protocols import Outcome, ReplayState
from awa.workflows.replay.wait import Wait

# While a sender's transaction is open, the workflow polls again after this time. A commit wakes it.
POLL_INTERVAL_S: Final = 1.0

log = Log("awa.worker")


class ListeningReplay(ReplayState, Protocol):
    """A replay that can wait for signals."""

    listening: AwaitedSignals
    awaited_signals: dict[str, None]
    open_races: int
    outcome: Outcome | None
    error: BaseException | None
    replay_at_s: float

    @property
    def can_poll(self) -> bool: ...


class AwaitedSignals:
    """The signals that a replay waits for, and those that it has given up."""

    def __init__(self) -> None:
        self.names: dict[str, int] = {}  # of the receives that branches wait for
        # Since the latest record, with the time up to which a signal would have made a difference.
        self.given_up: dict[str, float] = {}
        self.held_until_s = 0.0  # no timer ends a receive before, because a sender hasn't committed
        self._polled_s: dict[str, float] = {}

    def add(self, name: str) -> None:
        """Note that a branch waits for a signal."""
        self.names[name] = self.names.get(name, 0) + 1

    def remove(self, name: str) -> None:
        """Note that a branch no longer waits for a signal."""
        self.names[name] -= 1
        if not self.names[name]:
            del self.names[name]

    def give_up(self, name: str, until_s: float = inf) -> None:
        """Note that a receive has ended without a signal."""
        self.given_up[name] = max(self.given_up.get(name, until_s), until_s)

    def has_polled(self, name: str, since_s: float) -> bool:
        """Return whether the replay knows all signals with this name that were sent by a time."""
        return self._polled_s.get(name, -inf) >= since_s

    def must_poll(self, due_s: float) -> bool:
        """Return whether a timer has to wait for `poll`."""
        return not all(self.has_polled(name, due_s) for name in self.names)

    def is_held(self, replay: ListeningReplay) -> bool:
        """Return whether timers have to wait, because a sender hasn't committed."""
        return max(replay.clock(), replay.due_s) < self.held_until_s

    async def poll(self, replay: ListeningReplay, on_signals: Callable[[], None]) -> None:
        """Add the latest signals to the journal and call `on_signals`, or hold the timers."""
        assert replay.host is not None
        now_s = max(replay.clock(), replay.due_s)
        names = list(self.names)
        if (signals := await replay.host.poll_signals(names, known_signals(replay), None)) is None:
            self.held_until_s = max(replay.clock(), replay.due_s) + POLL_INTERVAL_S
            return
        self._polled_s |= dict.fromkeys(names, now_s)
        if signals:
            replay.journal.signals = sorted([*replay.journal.signals, *signals])
            on_signals()

    async def close(self, replay: ListeningReplay) -> None:
        """Refuse the signals that an ended replay has given up. If one has come in the meantime, or
        may still come, turn the replay into one that waits for it.
        """
        assert replay.host is not None
        names = list(self.given_up)
        until_s = max(self.given_up.values())
        signals = await replay.host.poll_signals(names, known_signals(replay), until_s)
        if signals is not None and all(signal.sent_at_s > until_s for signal in signals):
            replay.journal.signals += signals
            return
        replay.new = {key: entry for key, entry in replay.new.items() if entry.is_kept}
        replay.outcome = "waiting"
        replay.error = None
        replay.awaited_signals = dict.fromkeys(names)
        replay.replay_at_s = 0.0
        if signals is None:
            self.held_until_s = max(replay.clock(), replay.due_s) + POLL_INTERVAL_S


def signalled[R: ListeningReplay](replay: R, branches: Iterable[Branch]) -> Wait[R] | None:
    """Return the receive with the oldest signal among the branches that a timer may cancel.

    It wins over the timer even if the signal is late, because Awa has already accepted the signal.
    """
    if not any(signal.name in replay.listening.names for signal in replay.journal.signals):
        return None
    waits = (wait for branch in branches for wait in branch.waits())
    ready: list[Wait[R]] = [wait for wait in waits if wait.waiters and wait.has_signal(replay)]
    return min(ready, key=lambda wait: wait.due_s(replay) or 0, default=None)


def signalled_rival[R: ListeningReplay](replay: R, wait: Wait[R]) -> Wait[R] | None:
    """Return the receive that comes before this call, if that is a timer in a race."""
    if not replay.open_races or not wait.is_timer(replay):
        return None
    rivals = (
        rival
        for waiter in wait.waiters
        for outer in waiter.lineage()
        if outer.group is not None and outer.group.is_race
        for rival in outer.group.branches
        if rival is not outer
    )
    return signalled(replay, rivals)


def warn_of_lost_signal(replay: ListeningReplay, branch: Branch) -> None:
    """Warn if a branch is cancelled between receiving a signal and asking for the next."""
    cancelled = takewhile(lambda outer: outer.throw is not None, branch.lineage())
    name = next((outer.signal for outer in cancelled if outer.signal), None)
    if name is not None and replay.can_poll and not branch.awaited[0].is_receive:
        message = (
            "job %d (%s) cancels step %s, so its signal %r may not be handled; to handle each "
            "signal, put only awa.receive into the race or the timeout"
        )
        log.warning(message, replay.job.id, replay.job.kind, branch.parked_at, name)


def known_signals(replay: ListeningReplay) -> list[int]:
    """Return the signals that a replay has seen, although the database keeps them as unreceived."""
    consumed = [entry.signal_id for entry in replay.new.values() if entry.signal_id is not None]
    return [*consumed, *(signal.id for signal in replay.journal.signals)]
