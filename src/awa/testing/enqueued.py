"""Check that jobs were inserted.

`where` is a client, or a connection supported by `awa.bridge`. The latter also sees jobs of its
open transaction.
"""

from collections.abc import Mapping
from typing import Any, Final, Protocol, TypeAlias, TypedDict, Unpack, runtime_checkable

import orjson
from pydantic_core import to_json

from awa.apps.client.client import AsyncClient, on_selector_loop
from awa.apps.client.function_task import FunctionTask
from awa.bridge.recognise import bridged
from awa.core.arguments.payload import encode, kind_of
from awa.core.checks import PAGE_MAX_ROWS
from awa.core.db.run import Connection, Row
from awa.core.errors import invalid_field
from awa.core.job import Job, job_from_row
from awa.core.query.filter import JobFilter
from awa.core.query.finding import walk
from awa.core.states import JobState
from awa.core.tasks.prepare import task_of
from awa.core.tasks.task import Tasks
from awa.core.units.formatting import quantity
from awa.testing import django

Kind: TypeAlias = "str | type[Any] | FunctionTask[..., Any] | DjangoTask | None"

WAITING: Final = (JobState.AVAILABLE, JobState.SCHEDULED, JobState.RETRYABLE)
SHOWN_MAX_JOBS: Final = 10
SHOWN_MAX_CHARS: Final = 200
SCAN_MAX_JOBS: Final = 10_000
_DOCUMENTS: Final = ("args", "tags", "metadata", "errors", "progress")


@runtime_checkable
class DjangoTask(Protocol):
    """A task of Django's framework."""

    @property
    def module_path(self) -> str:
        """The kind of its jobs."""


class EnqueuedOptions(TypedDict, total=False):
    """The properties to check. None is the same as leaving one out."""

    queue: str | None
    args: Any  # a mapping with some of the arguments, or an instance with all
    tag: str | None
    priority: int | None
    state: JobState | str | None  # default: any waiting state
    count: int | None  # default: at least one


@on_selector_loop
async def assert_enqueued(
    where: Any, kind: Kind = None, **expected: Unpack[EnqueuedOptions]
) -> list[Job[Any]]:
    """Assert that matching jobs have been enqueued.

    Args:
        where: The client, or a connection that `awa.bridge.insert_job` accepts. Pass the connection
            to see jobs that it hasn't committed yet.
        kind: A task, the name of a kind, or an argument class. By default, any kind matches.
        queue: The queue that the jobs must be in.
        args: A mapping with some of the expected arguments, or an instance with all of them.
        tag: A tag that the jobs must have.
        priority: The priority that the jobs must have.
        state: The state that the jobs must be in. By default, available, scheduled and retryable
            jobs match.
        count: The exact number of matching jobs. By default, there must be at least one.

    Returns:
        The matching jobs, oldest first.

    Raises:
        AssertionError: If the expected jobs aren't found. The message lists the existing jobs.
        ValueError: If `state` isn't a job state.
        ValidationError: If another condition is invalid.

    Example:
        >>> @client.task
        ... async def add(a: int, b: int) -> int:
        ...     return a + b
        >>> job = await add.enqueue(2, 3)
        >>> jobs = await awa.testing.assert_enqueued(client, add, args={"a": 2}, count=1)
    """
    if not isinstance(where, AsyncClient):
        return await find_enqueued(bridged(where, blocking=False), None, kind, expected)

    async def find() -> list[Job[Any]]:
        async with where.connection() as conn:
            return await find_enqueued(conn, where.tasks, kind, expected)

    if await django.in_transaction(where):
        return await where._connector.call(find(), "read")
    return await find()


async def find_enqueued(
    conn: Connection, tasks: Tasks | None, kind: Kind, expected: EnqueuedOptions
) -> list[Job[Any]]:
    """Do the same as `assert_enqueued`, on an open connection."""
    fields = {"kind": _kind(kind, tasks)} | {
        n: expected.get(n) for n in ("queue", "tag", "priority")
    }
    criteria = {name: value for name, value in fields.items() if value is not None}
    state = expected.get("state")
    args = expected.get("args")
    count = expected.get("count")
    task = task_of(_kind(kind, tasks), tasks)
    if isinstance(kind, FunctionTask) or (task is not None and task.signature is not None):
        args = orjson.loads(to_json(args, by_alias=True, bytes_mode="base64"))
    states = WAITING if state is None else (JobState(state),)
    candidates = await _jobs(conn, criteria, states)
    matches = [job for job in candidates if args is None or _has_arguments(job, args)]
    if len(matches) == count or (count is None and matches):
        return matches
    if args is not None:
        criteria["args"] = args
    existing = candidates or await _jobs(conn, {}, states)
    raise AssertionError(
        f"expected {'at least one job' if count is None else quantity(count, 'job')} in state "
        f"{' or '.join(states)}{f' with {criteria}' if criteria else ''}, found {len(matches)}. "
        f"{_shown(existing)}"
    )


async def _jobs(
    conn: Connection, criteria: Mapping[str, Any], states: tuple[JobState, ...]
) -> list[Job[Any]]:
    jobs = [job for state in states for job in await _in_state(conn, criteria, state)]
    return sorted(jobs, key=lambda job: job.id)


async def _in_state(
    conn: Connection, criteria: Mapping[str, Any], state: JobState
) -> list[Job[Any]]:
    """Return all jobs in this state, up to a limit that no test should reach."""
    job_filter = JobFilter.parse({**criteria, "state": state})
    jobs: list[Job[Any]] = []
    while len(jobs) < SCAN_MAX_JOBS:
        rows = await walk.read_jobs(conn, job_filter, PAGE_MAX_ROWS, jobs[-1].id if jobs else None)
        jobs += [job_from_row(_parsed(row)) for row in rows]
        if len(rows) < PAGE_MAX_ROWS:
            break
    return jobs


def _parsed(row: Row) -> Row:
    """Parse JSON columns that the driver returned as text."""
    texts = {name: row[name] for name in _DOCUMENTS if isinstance(row[name], str)}
    return row | {name: orjson.loads(text) for name, text in texts.items()}


def _kind(kind: Kind, tasks: Tasks | None) -> str | None:
    if kind is None or isinstance(kind, str):
        return kind
    if isinstance(kind, FunctionTask):
        return kind.kind
    if not isinstance(kind, type):
        if isinstance(kind, DjangoTask):
            return kind.module_path
        raise invalid_field("kind", "expected a task, a kind or a type; pass arguments as args=…")
    task = tasks.of_type(kind) if tasks is not None else None
    return task.kind if task is not None else kind_of(kind)


def _has_arguments(job: Job[Any], args: Any) -> bool:
    expected: Any = orjson.loads(encode(args))
    if isinstance(args, Mapping):
        match job.args:
            case {"backend": str(), "kwargs": dict(named)}:  # a task of Django
                stored = {**job.args, **named}
            case _:
                stored = job.args
        return all(name in stored and stored[name] == value for name, value in expected.items())
    return bool(job.args == expected)


def _shown(jobs: list[Job[Any]]) -> str:
    if not jobs:
        return "There are no jobs."
    lines = [
        f"  {job.kind} in {job.queue}, {job.state}, priority {job.priority}: {job.args}"
        for job in jobs[:SHOWN_MAX_JOBS]
    ]
    if len(jobs) > SHOWN_MAX_JOBS:
        lines.append(f"  and {len(jobs) - SHOWN_MAX_JOBS} more")
    return "\n".join(["Existing jobs:", *(_cut(line) for line in lines)])


def _cut(line: str) -> str:
    return line if len(line) <= SHOWN_MAX_CHARS else f"{line[:SHOWN_MAX_CHARS]}…"
