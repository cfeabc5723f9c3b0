"""The reasons why a job waits, and the stack of a running one."""

from datetime import datetime
from typing import Final, TypedDict, cast

from awa import queues
from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection, Row
from awa.core.engine import change as engine
from awa.core.errors import Conflict
from awa.core.query.finding import count, sample
from awa.core.states import WAITING_STATES
from awa.core.units.formatting import Count

# The share of each claim that awa.claim gives to lanes raised by ageing.
AGED_SHARE: Final = 0.2
HOLDERS_MAX_JOBS: Final = 5


class Wait(TypedDict):
    """The status of a waiting job's queue, the jobs ahead of it and its expected start."""

    queue: queues.QueueStatus
    ahead: Count | None
    starts_in_s: float | None
    overtakes: bool
    is_overtaken: bool
    holders: list[int]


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
    queue = await queues.status(conn, job["queue"]) if job["state"] in WAITING_STATES else None
    if queue is None:
        return None
    ahead = starts_in_s = None
    holders: list[Row] = []
    overtakes = is_overtaken = False
    if job["state"] == "available":
        params = {"id": job["id"], "queue": job["queue"], "sample": sample.SAMPLE_JOBS}
        async with bounded(conn, "counting the jobs ahead", "try again in a moment"):
            ahead = await run.row(conn, "jobs/ahead", params)
            if ahead is None:
                params = {"id": job["id"], "limit": HOLDERS_MAX_JOBS}
                holders = await run.rows(conn, "jobs/key_holders", params)
            else:
                ahead["state"] = "available"
                await count.fit_to_totals(conn, [ahead], sample.in_queues([job["queue"]]))
    if ahead and queue["expected_per_s"] and queue["workers"] and not queue["paused"]:
        claims = _starts_before(ahead)
        starts_in_s = claims / queue["expected_per_s"]
        overtakes = claims < ahead["jobs"]
        is_overtaken = claims > ahead["jobs"]
        if overtakes:
            ahead = {"jobs": round(claims), "exact": False}
    return {
        "queue": queue,
        "ahead": sample.count_of([ahead]) if ahead else None,
        "starts_in_s": starts_in_s,
        "overtakes": overtakes,
        "is_overtaken": is_overtaken,
        "holders": [row["job_id"] for row in holders],
    }


def _starts_before(ahead: Row) -> float:
    """Return how many jobs start first, given that aged lanes get a share of each claim."""
    jobs = float(ahead["jobs"])
    if ahead["aged"]:
        return min(jobs, float(ahead["peers"]) / AGED_SHARE)
    return min(jobs + float(ahead["aged_behind"]), jobs / (1 - AGED_SHARE))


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
