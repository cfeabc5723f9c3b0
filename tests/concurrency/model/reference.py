"""The expected behaviour of the engine, without a database.

A job is in one place. An open transaction holds jobs and lanes, and its changes become visible when
it commits. No other session can change what it holds, so the model can record the result in
advance.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from uuid import UUID

from awa.core.engine.working.claim import ClaimedJob
from tests.fixtures.engine import Place, World

QUEUES = ("alpha", "beta")
WAITING = {"available", "scheduled", "retryable"}
DEFERRED = {"scheduled", "retryable"}
LOCKABLE = WAITING | {"waiting_external"}
# Jobs of one concurrency key that may run at once.
PLACES = {"one": 1, "two": 2}


@dataclass
class Job:
    """A job and its current state."""

    queue: str
    priority: int
    state: str
    max_attempts: int
    attempt: int = 0
    key: str | None = None
    times: int = 0  # how often its position has changed
    replacements: int = 0

    def place(self) -> Place:
        """The job as the views must show it."""
        return Place(self.queue, self.state, self.priority, self.attempt)


@dataclass
class Attempt:
    """An attempt of a runtime, and whether it has ended."""

    claimed: ClaimedJob
    runtime_id: UUID
    over: bool = False

    @property
    def job_id(self) -> int:
        """The id of the attempted job."""
        return self.claimed.job_id


@dataclass
class Callback:
    """A callback that an attempt registered, and how it was resolved."""

    id: UUID
    attempt: Attempt
    response: str | None = None
    waits: bool = False  # whether the job waits for it now


@dataclass
class Session:
    """A connection that may keep a transaction open: its locks and its uncommitted changes."""

    name: str
    world: World
    is_open: bool = False
    holds: set[int] = field(default_factory=set)
    effects: list[Callable[[], object]] = field(default_factory=list)
    pending: list[int] = field(default_factory=list)  # new jobs, which the session itself may claim
    attempts: list[Attempt] = field(default_factory=list)  # claimed in this transaction
    keys: dict[tuple[str, str | None], int | None] = field(
        default_factory=dict
    )  # jobs as they will be after the commit
    queues: dict[int, str] = field(default_factory=dict)  # queues to which it has moved jobs


class Reference:
    """All committed jobs and attempts."""

    def __init__(self) -> None:
        self.jobs: dict[int, Job] = {}
        self.attempts: list[Attempt] = []
        self.served: set[int] = set()
        self.paused: set[str] = set()
        self.dead: set[UUID] = set()
        self.callbacks: list[Callback] = []
        self.most: dict[str, int] = {}  # queue -> limit of running jobs

    def places(self) -> dict[int, Place]:
        """Return what an audit of the database must find."""
        return {id_: job.place() for id_, job in self.jobs.items()}

    def having(self, *states: str) -> set[int]:
        """Return the jobs in one of these states."""
        return {id_ for id_, job in self.jobs.items() if job.state in states}

    def add(self, job_id: int, job: Job) -> None:
        """Add a job."""
        assert job_id not in self.jobs, f"job {job_id} was there already"
        self.jobs[job_id] = job

    def begin(self, attempt: Attempt) -> None:
        """Start an attempt."""
        position = attempt.claimed.lane_seq
        assert position not in self.served, f"position {position} was served twice"
        self.served.add(position)
        job = self.jobs[attempt.job_id]
        assert job.state == "available", f"job {attempt.job_id} was served while {job.state}"
        job.state, job.attempt, job.times = "running", job.attempt + 1, job.times + 1
        assert job.attempt == attempt.claimed.attempt
        self.attempts.append(attempt)

    def end(self, attempt: Attempt, outcome: str) -> str:
        """End an attempt and return the new state of its job."""
        assert not attempt.over
        attempt.over = True
        job = self.jobs[attempt.job_id]
        match outcome:
            case "completed" | "failed" | "cancelled":
                job.state = outcome
            case "retried":
                job.state = "failed" if job.attempt >= job.max_attempts else "retryable"
            case "snoozed":
                job.state, job.attempt = "scheduled", job.attempt - 1
            case "returned":
                job.state, job.attempt = "available", job.attempt - 1
        return job.state

    def wait(self, attempt: Attempt, callback: Callback) -> str:
        """End an attempt to wait for a callback.

        If the callback is already resolved, the job continues at once.
        """
        if callback.attempt is not attempt:
            return self.end(attempt, "retried")
        attempt.over, callback.waits = True, True
        self.jobs[attempt.job_id].state = "waiting_external"
        return (
            self.jobs[attempt.job_id].state if callback.response is None else self._go_on(callback)
        )

    def respond(self, callback: Callback, response: str) -> str:
        """Resolve a callback and return the expected result."""
        if callback.response is not None:
            return "resolved"
        if not callback.waits and callback.attempt.over:
            return "over"
        if response == "heartbeat":
            return "extended"
        callback.response = response
        if not callback.waits:
            return "recorded"
        self._go_on(callback)
        return "applied"

    def time_out(self, callback: Callback) -> None:
        """Let a callback time out."""
        if callback.response is None:
            gone = not callback.waits and callback.attempt.over
            callback.response = "abandoned" if gone else "time_out"
            if callback.waits:
                self._go_on(callback)

    def forget_wait(self, job_id: int) -> None:
        """Cancel the wait of a job for its callback."""
        for callback in self.callbacks:
            callback.waits = callback.waits and callback.attempt.job_id != job_id

    def _go_on(self, callback: Callback) -> str:
        job = self.jobs[callback.attempt.job_id]
        callback.waits = False
        match callback.response:
            case "complete":
                job.state = "completed"
            case "fail":
                job.state = "failed"
            case "resume":
                job.state, job.attempt = "available", job.attempt - 1
            case _:
                job.state = "failed" if job.attempt >= job.max_attempts else "retryable"
        return job.state

    def running(self) -> dict[int, Attempt]:
        """Return the open attempts by job id."""
        return {attempt.job_id: attempt for attempt in self.attempts if not attempt.over}

    def running_in(self, queue: str) -> int:
        """Count the running jobs of a queue."""
        return sum(self.jobs[id_].queue == queue for id_ in self.running())

    def running_of_keys(self) -> Counter[str]:
        """Count the running jobs of each concurrency key."""
        keys = (self.jobs[id_].key for id_ in self.running())
        return Counter(key for key in keys if key is not None)

    def retry(self, job_id: int) -> None:
        """Make an ended or deferred job available now."""
        job = self.jobs[job_id]
        if job.state not in DEFERRED:
            job.max_attempts = max(job.max_attempts, job.attempt + 1)
        job.state, job.times = "available", job.times + 1

    def move(self, job_id: int, queue: str | None, priority: int | None) -> str:
        """Move a job; return moved, noop or waiting_external, as the engine does."""
        job = self.jobs[job_id]
        if job.state == "waiting_external":
            return job.state
        before = (job.queue, job.priority)
        job.queue, job.priority = queue or job.queue, priority or job.priority
        if (job.queue, job.priority) == before:
            return "noop"
        job.times += 1
        return "moved"
