"""The reasons why a job waits, and the stack of a running one."""

from datetime import datetime
from typing import Final, TypedDict, cast

from awa import queues, workflows
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.engine import change as engine
from awa.core.errors import Conflict
from awa.core.states import WAITING_STATES

HOLDERS_MAX_JOBS: Final = 5


class Wait(queues.Place):
    """A waiting job's place in line, its queue, and the jobs that have its concurrency key."""

    queue: queues.QueueStatus
    holders: list[int]
    awaited_signals: list[workflows.AwaitedSignal]


class StackFrame(TypedDict):
    """A call in a stack: its place, its source code, and whether it is outside the application."""

    line: str
    code: str
    library: bool


class HandlerStack(TypedDict):
    """The stack of a running handler. Until the worker responds, only `requested_at` is set."""

    requested_at: datetime
    taken_at: datetime | None
    frames: list[StackFrame] | None


async def wait_of(conn: Connection, job: Row) -> Wait | None:
    """Return what a job waits for, or None if it doesn't wait."""
    is_waiting = job["state"] in WAITING_STATES
    status = await queues.status(conn, job["queue"], job["id"]) if is_waiting else None
    if status is None:
        return None
    queue, place = status
    holders: list[Row] = []
    signals: list[Row] = []
    if job["state"] == "available" and place["ahead"] is None and place["reason"] is None:
        params = {"id": job["id"], "limit": HOLDERS_MAX_JOBS}
        holders = await run.rows(conn, "jobs/key_holders", params)
        signals = await run.rows(conn, "jobs/signals_holding_key", params) if holders else []
    return {
        **place,
        "queue": queue,
        "holders": [row["job_id"] for row in holders],
        "awaited_signals": list(map(workflows.awaited_signal, signals)),
    }


async def request_stack(conn: Connection, job_id: int) -> None:
    """Ask the worker of a running job for the stack of its handler. Raises NotFound, Conflict."""
    job = await engine.read_job(conn, job_id)
    if job is None:
        raise engine.no_job(job_id)
    if job["state"] != "running":
        raise Conflict(f"job {job_id} has the state {job['state']}; only running jobs have a stack")
    await run.rows(conn, "jobs/request_stack", {"id": job_id, "runtime_id": job["runtime_id"]})


async def stack_of(conn: Connection, job: Row) -> HandlerStack | None:
    """Return the requested stack of a running job, if there is one."""
    if job["state"] != "running":
        return None
    params = {"id": job["id"], "attempted_at": job["attempted_at"]}
    return cast("HandlerStack | None", await run.row(conn, "jobs/stack", params))
