"""The protocol of the programs: a JSON request as the first argument, and JSON lines as output.

This file uses only the standard library, because all environments import it. All processes use the
machine's monotonic clock, so a job can contain the time at which its producer started.
"""

import asyncio
import gzip
import itertools
import json
import os
import resource
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

SMALL: dict[str, Any] = {"n": 1}
DONE_POLL_S = 0.005
"""How often to check whether the last completions are in the database."""
DRAIN_TIMEOUT_S = 900


@dataclass(frozen=True, slots=True)
class Request:
    """A command for a runner, with its parameters."""

    command: str
    url: str
    count: int = 0
    batch: int = 1_000
    concurrency: int = 20
    rate: float = 100.0
    payloads: str | None = None
    """A file with real jobs (gzipped NDJSON). None means the small argument {"n": 1}."""
    queue: str = "bench"
    target: str = "moved"
    sync: bool = False
    """Handlers are synchronous handlers, which run in threads."""
    worker_only: bool = False
    """Another process runs the maintenance."""
    operations: Sequence[dict[str, Any]] = ()
    """The `op_kind`, `spec` and `filter` of operations to run. `undo` undoes the previous one."""
    previews: int = 0
    """How often to preview each of them first."""
    listen_url: str | None = None
    """The URL for Awa's notifications, if `url` leads through a pooler."""
    library: str = ""
    """The system to use, in a program that knows several."""
    slots: int = 10
    """How many jobs of ordinary traffic a worker runs at once."""
    periods_s: Sequence[float] = ()
    """How long to enqueue jobs: for the warm-up, and for the measurement."""
    variant: str = "simple"
    """The jobs of ordinary traffic: simple, unique, keyed or retried. Or else backlog or checkout."""
    queues: Sequence[str] = ("bench",)
    """The queues of a worker of ordinary traffic."""
    seed: int = 1
    """Chooses the moments at which a producer enqueues."""
    records: str = ""
    """The folder in which a worker notes the starts of its jobs."""


def read_request() -> Request:
    """Return the request from the first argument. Unknown fields are an error."""
    return Request(**json.loads(sys.argv[1]))


def emit(event: str, **fields: Any) -> None:
    """Print an event."""
    sys.stdout.write(json.dumps({"event": event, **fields}) + "\n")
    sys.stdout.flush()


def arguments(request: Request) -> list[dict[str, Any]]:
    """Return `count` arguments: the small one or the real ones, repeated."""
    if request.payloads is None:
        return [SMALL] * request.count
    with gzip.open(request.payloads, "rt", encoding="utf-8") as lines:
        real: list[dict[str, Any]] = [json.loads(line)["args"] for line in lines]
    return [real[i % len(real)] for i in range(request.count)]


def batches(items: list[Any], size: int) -> Iterator[list[Any]]:
    """Yield the items in lists of at most `size`."""
    for first in range(0, len(items), size):
        yield items[first : first + size]


class Stopwatch:
    """Measures elapsed time and the CPU time of this process."""

    def __init__(self) -> None:
        self._wall = time.monotonic()
        self._cpu = _cpu_s()

    def read(self) -> dict[str, float]:
        """Return `seconds` and `cpu_seconds`."""
        return {"seconds": time.monotonic() - self._wall, "cpu_seconds": _cpu_s() - self._cpu}


class JobCounter:
    """Counts handled jobs and signals when all are done. Records latencies if the jobs contain
    `sent`.
    """

    def __init__(self, expected: int) -> None:
        self._expected = expected
        self._numbers = itertools.count(1)
        self._seen = 0
        self._loop = asyncio.get_running_loop()
        self._all = asyncio.Event()
        self.latencies_ms: list[float] = []

    def record(self) -> None:
        """Record a handled job. May be called from any thread."""
        self._seen = number = next(self._numbers)
        if number == self._expected:
            self._loop.call_soon_threadsafe(self._all.set)

    def picked_up(self, sent: float) -> None:
        """Record a handled job whose producer started at `sent`."""
        self.latencies_ms.append((time.monotonic() - sent) * 1000)
        self.record()

    async def wait(self) -> None:
        """Wait until all jobs are handled. Fails if there is no progress."""
        try:
            await asyncio.wait_for(self._all.wait(), DRAIN_TIMEOUT_S)
        except TimeoutError:
            raise SystemExit(f"{self._seen} of {self._expected} jobs were handled") from None


async def until_none_left(count_left: Callable[[], Awaitable[int]]) -> None:
    """Wait until the database contains no unfinished jobs."""
    deadline = time.monotonic() + DRAIN_TIMEOUT_S
    while left := await count_left():
        if time.monotonic() > deadline:
            raise SystemExit(f"{left} jobs were handled but are still unfinished in the database")
        await asyncio.sleep(DONE_POLL_S)


async def at_rate(request: Request, one: Callable[[float], Awaitable[Any]]) -> None:
    """Make the request's calls at its rate, without waiting for earlier ones.

    Each gets its start time.
    """
    start = time.monotonic()
    async with asyncio.TaskGroup() as running:
        for i in range(request.count):
            await asyncio.sleep(max(0.0, start + i / request.rate - time.monotonic()))
            running.create_task(_sent(one))


async def _sent(one: Callable[[float], Awaitable[Any]]) -> None:
    await one(time.monotonic())


async def until_input_ends() -> None:
    """Wait until standard input is closed."""
    await asyncio.get_running_loop().run_in_executor(None, sys.stdin.read)


def run(commands: dict[str, Callable[[Request], Awaitable[dict[str, Any]]]]) -> None:
    """Run the command of the request, and print its result."""
    request = read_request()

    async def execute() -> dict[str, Any]:
        return await commands[request.command](request)

    emit("result", **asyncio.run(execute()), peak_mb=peak_mb())
    sys.stdout.flush()
    os._exit(0)  # threads of some packages would delay the exit by seconds


def statement(name: str) -> str:
    """Return a statement from bench/sql."""
    return (Path(__file__).parent.parent / "sql" / f"{name}.sql").read_text(encoding="utf-8")


def peak_mb() -> float:
    """Return the most resident memory that this process has had."""
    status = Path("/proc/self/status")
    if not status.exists():  # macOS counts bytes. On Linux, this would include the parent's peak.
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1e6
    return int(status.read_text().split("VmHWM:")[1].split()[0]) * 1024 / 1e6


def _cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_utime + usage.ru_stime
