"""Awa, a PostgreSQL-native job queue for Python.

A task is a function that you register with a client. Enqueueing a call stores a job in your
database, and a worker runs it. A job can run more than once, so handlers should be idempotent.

Call `help()` on these names to learn more:

- Connect: `AsyncClient`, `Client` (the same methods without `await`), `Fleet` (several databases).
- Define and enqueue tasks: `AsyncClient.task`, `FunctionTask`, `JobOptions`.
- Commit jobs together with your data: `AsyncClient.transaction`, `bridge`.
- Run jobs: `AsyncClient.start`, or the command `awa worker run`.
- Write handlers: `Job`, `RetryAfter`, `Snooze`, `Cancel`, `TerminalError`.
- Run schedules and workflows: `AsyncClient.periodic`, `AsyncClient.workflow`.
- Find jobs: `AsyncClient.list_jobs`, `JobFilter`.
- Change many jobs: `client.bulk`, whose methods return a `BulkPreview` or an `Operation`.
- Test your tasks: `testing`.
- Handle errors: `AwaError`.

The examples in these docstrings use top-level `await`, so try them in `python -m asyncio`. They
assume `import awa` and a `client` like the one below. If you have no PostgreSQL server, the command
`awa dev` starts an embedded server with example jobs, and prints its URL.

Example:
    >>> import awa
    >>> client = awa.AsyncClient()  # reads AWA_DATABASE_URL, or pass "postgresql://…"
    >>> applied = await client.migrate()
    >>> @client.task(queue="email")
    ... async def send_email(to: str) -> str:
    ...     return f"Sent to {to}"
    >>> job = await send_email.enqueue("ada@example.org")
    >>> await client.start([("email", 50)])  # runs up to 50 jobs at once
    >>> await client.result(job)
    'Sent to ada@example.org'
    >>> await client.close()
"""

from typing import TYPE_CHECKING

from awa.core import lazy
from awa.core.errors import (
    AwaError,
    Conflict,
    DatabaseError,
    FieldProblem,
    Forbidden,
    NotConfirmed,
    NotFound,
    ReadOnly,
    SchemaNotMigrated,
    Unauthorized,
    UniqueConflict,
    UnknownJobKind,
    ValidationError,
)

if TYPE_CHECKING:
    from awa import asgi as asgi
    from awa import bridge
    from awa import testing as testing
    from awa.apps.client.blocking import Client
    from awa.apps.client.client import AsyncClient
    from awa.apps.client.function_task import FunctionTask
    from awa.apps.client.shared import shared_task
    from awa.apps.fleet.fleet import Fleet
    from awa.apps.node import Node
    from awa.batch.operation import OperationState
    from awa.batch.request.plan import PlanExpired
    from awa.batch.rows import BulkPreview, Operation
    from awa.batch.submit.drift import PlanDrifted
    from awa.core.callback import CallbackFailed, CallbackRetried, CallbackTimedOut, CallbackToken
    from awa.core.context import before_enqueue
    from awa.core.fleet.placement import KeyMoved
    from awa.core.job import Job, JobFailed, current_job
    from awa.core.options import JobOptions, UniqueOpts
    from awa.core.outcome import Cancel, RetryAfter, Snooze, TerminalError, WaitForCallback
    from awa.core.query.filter import JobFilter
    from awa.core.settings import VERSION as __version__  # noqa: N811
    from awa.core.settings import Settings
    from awa.core.states import JobState
    from awa.core.tasks.batching import batched
    from awa.core.tasks.debounce import Debounce
    from awa.core.tasks.prepare import Draft
    from awa.core.tasks.prepare import Draft as FollowUp
    from awa.core.tasks.task import CallNext, JobEvent, TaskOptions
    from awa.core.telemetry.metrics import registry as metrics_registry
    from awa.jobs.client.transaction import Transaction
    from awa.workflows.calls.gather import first, gather
    from awa.workflows.calls.markers import OnCancel, continue_as_new, on_cancel, patched
    from awa.workflows.calls.steps import step
    from awa.workflows.calls.waiting import receive, sleep
    from awa.workflows.errors import (
        ChildFailed,
        ChildFailure,
        SignalTimedOut,
        StepFailed,
        WorkflowChanged,
        WorkflowError,
    )
    from awa.workflows.replay.logs import is_replaying
else:
    __getattr__, __dir__ = lazy.exports(
        globals(),
        {
            "awa": ["asgi", "bridge", "testing"],
            "awa.apps.client.blocking": ["Client"],
            "awa.apps.client.client": ["AsyncClient"],
            "awa.apps.client.shared": ["shared_task"],
            "awa.apps.client.function_task": ["FunctionTask"],
            "awa.apps.fleet.fleet": ["Fleet"],
            "awa.apps.node": ["Node"],
            "awa.batch.operation": ["OperationState"],
            "awa.batch.rows": ["BulkPreview", "Operation"],
            "awa.batch.request.plan": ["PlanExpired"],
            "awa.batch.submit.drift": ["PlanDrifted"],
            "awa.core.callback": [
                "CallbackFailed",
                "CallbackRetried",
                "CallbackTimedOut",
                "CallbackToken",
            ],
            "awa.core.context": ["before_enqueue"],
            "awa.core.fleet.placement": ["KeyMoved"],
            "awa.core.job": ["Job", "JobFailed", "current_job"],
            "awa.core.options": ["JobOptions", "UniqueOpts"],
            "awa.core.outcome": [
                "Cancel",
                "RetryAfter",
                "Snooze",
                "TerminalError",
                "WaitForCallback",
            ],
            "awa.core.query.filter": ["JobFilter"],
            "awa.core.settings": ["Settings", "VERSION as __version__"],
            "awa.core.states": ["JobState"],
            "awa.core.tasks.batching": ["batched"],
            "awa.core.tasks.debounce": ["Debounce"],
            "awa.core.tasks.prepare": ["Draft", "Draft as FollowUp"],
            "awa.core.tasks.task": ["CallNext", "JobEvent", "TaskOptions"],
            "awa.core.telemetry.metrics": ["registry as metrics_registry"],
            "awa.jobs.client.transaction": ["Transaction"],
            "awa.workflows.calls.gather": ["first", "gather"],
            "awa.workflows.calls.markers": ["OnCancel", "continue_as_new", "on_cancel", "patched"],
            "awa.workflows.calls.steps": ["step"],
            "awa.workflows.calls.waiting": ["receive", "sleep"],
            "awa.workflows.errors": [
                "ChildFailed",
                "ChildFailure",
                "SignalTimedOut",
                "StepFailed",
                "WorkflowChanged",
                "WorkflowError",
            ],
            "awa.workflows.replay.logs": ["is_replaying"],
        },
        # Tools such as freezegun read all that `dir` lists. These are large, or need an extra.
        unlisted=("asgi", "testing"),
    )

__all__ = [
    "AsyncClient",
    "AwaError",
    "BulkPreview",
    "CallNext",
    "CallbackFailed",
    "CallbackRetried",
    "CallbackTimedOut",
    "CallbackToken",
    "Cancel",
    "ChildFailed",
    "ChildFailure",
    "Client",
    "Conflict",
    "DatabaseError",
    "Debounce",
    "Draft",
    "FieldProblem",
    "Fleet",
    "FollowUp",
    "Forbidden",
    "FunctionTask",
    "Job",
    "JobEvent",
    "JobFailed",
    "JobFilter",
    "JobOptions",
    "JobState",
    "KeyMoved",
    "Node",
    "NotConfirmed",
    "NotFound",
    "OnCancel",
    "Operation",
    "OperationState",
    "PlanDrifted",
    "PlanExpired",
    "ReadOnly",
    "RetryAfter",
    "SchemaNotMigrated",
    "Settings",
    "SignalTimedOut",
    "Snooze",
    "StepFailed",
    "TaskOptions",
    "TerminalError",
    "Transaction",
    "Unauthorized",
    "UniqueConflict",
    "UniqueOpts",
    "UnknownJobKind",
    "ValidationError",
    "WaitForCallback",
    "WorkflowChanged",
    "WorkflowError",
    "__version__",
    "batched",
    "before_enqueue",
    "bridge",
    "continue_as_new",
    "current_job",
    "first",
    "gather",
    "is_replaying",
    "metrics_registry",
    "on_cancel",
    "patched",
    "receive",
    "shared_task",
    "sleep",
    "step",
]
