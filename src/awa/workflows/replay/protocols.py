"""The interfaces between a replay, its parts and its attempt."""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, Literal, NoReturn, Protocol, TypeAlias

from awa.core.job import Job
from awa.core.tasks.prepare import NewJob
from awa.workflows.journal import Entry, Journal, Signal
from awa.workflows.replay.unreached import Unreached

Outcome: TypeAlias = Literal["returned", "continued", "raised", "waiting", "probed", "stopped"]


class Host(Protocol):
    """The attempt in which a replay runs."""

    verifies: bool
    """Replay after every step."""
    holds_timers: bool
    """Children have started that a test has to run before it skips time."""

    async def load(self) -> Journal: ...

    async def record(self, entries: Sequence[Entry]) -> None: ...

    async def ended_at(self, job_ids: Sequence[int]) -> Mapping[int, float]: ...

    async def poll_signals(
        self, names: list[str], known_ids: list[int], ends_after_s: float | None
    ) -> list[Signal] | None: ...

    async def save_progress(self, progress: dict[str, Any] | None) -> None: ...

    def starts_steps(self) -> bool: ...

    def announce_steps(self) -> Entry | None: ...

    def add_followers(self, jobs: list[NewJob]) -> None: ...

    def run_step(
        self, entry: Entry, step: Any, call: Callable[..., Awaitable[None]]
    ) -> Awaitable[object]: ...

    async def call_in_thread(
        self, function: Callable[[], Any], admit: Callable[[], None], *, is_alone: bool
    ) -> Any: ...


class ReplayState(Protocol):
    """A replay as its parts see it. `Replay` in `state.py` imports them, and explains the members.

    A part that needs more extends this protocol.
    """

    job: Job[Any]
    journal: Journal
    host: Host | None
    new: dict[str, Entry]
    unreached: Unreached
    is_dry_run: bool
    clock: Callable[[], float]
    due_s: float
    passed_s: float

    def add(self, entry: Entry) -> None: ...

    def after(self, seconds: float) -> float: ...

    def is_due(self, at_s: float | None) -> bool: ...

    def wake_at(self, at_s: float | None) -> None: ...

    def note_failure(self, unhandled: Iterable[Entry]) -> None: ...

    def take_given_up(self) -> list[Entry]: ...

    def stop(self, error: BaseException | None) -> NoReturn: ...

    def changed(self, key: str, problem: str, hint: str | None = None) -> NoReturn: ...
