"""For `awa job show`: when a waiting job will start, and where a running one is."""

import asyncio
from collections.abc import Iterator
from time import monotonic
from typing import Final, NotRequired, TypedDict, cast
from uuid import UUID

from awa import queues
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.engine import change as engine
from awa.core.options import SEQUENTIAL_KEY
from awa.core.settings import Settings
from awa.core.units.estimates import roughly
from awa.core.units.formatting import counted, plural, with_zone
from awa.jobs import live_status, origin
from awa.jobs.cli.frames import is_own
from awa.jobs.read import LastRetry, last_retry
from awa.toolkit.cli.output import Output

STACK_WAIT_S: Final = 10.0
STACK_POLL_S: Final = 0.1


class KeyObstacles(TypedDict):
    """The jobs and the operation that the concurrency key of a job waits for."""

    halted_by: int | None
    is_dead_letter: bool
    retried: int | None
    handler_of: int | None
    operation_id: UUID | None


class JobSituation(TypedDict):
    """Where a job came from, and where it waits or runs. A part that doesn't apply is None."""

    worker: Row | None
    wait: live_status.Wait | None
    stack: live_status.HandlerStack | None
    origin: origin.Origin
    last_retry: LastRetry | None
    line: NotRequired[KeyObstacles]
    """Only for a sequential job, or one that waits for a handler."""


async def read(conn: Connection, job_id: int, *, with_stack: bool) -> JobSituation:
    """Return the situation of a job. `with_stack` asks its worker for the stack, and waits."""
    if with_stack:
        await live_status.request_stack(conn, job_id)
    job = await engine.read_job(conn, job_id)
    if job is None:
        raise engine.no_job(job_id)
    is_started = job["state"] in {"running", "completed"}
    worker = await run.row(conn, "jobs/last_runtime", {"id": job_id}) if is_started else None
    stack = None
    until_s = monotonic() + STACK_WAIT_S
    while with_stack and monotonic() < until_s:
        stack = await live_status.stack_of(conn, job)
        if stack is None or stack["taken_at"]:
            break
        await asyncio.sleep(STACK_POLL_S)
    wait = await live_status.wait_of(conn, job) if job["state"] == "available" else None
    came_from = await origin.origin_of(conn, job, Settings.from_env().logs_url)
    situation: JobSituation = {
        "worker": worker,
        "wait": wait,
        "stack": stack,
        "origin": came_from,
        "last_retry": await last_retry(conn, job_id),
    }
    (obstacles,) = await run.rows(conn, "jobs/line_obstacles", {"id": job_id})
    if SEQUENTIAL_KEY in job["metadata"] or (obstacles["handler_of"] and not is_started):
        situation["line"] = cast("KeyObstacles", obstacles)
    return situation


def show(out: Output, job_id: int, state: str, situation: JobSituation) -> None:
    """Write the result of `read`."""
    worker = situation["worker"]
    stack = situation["stack"]
    if worker:
        runs = "runs" if state == "running" else "ran"
        out.say(f"It {runs} on {worker['host']}, process {worker['pid']}.")
    for sentence in origin.describe(situation["origin"]):
        out.literally(sentence)
    if retry := situation["last_retry"]:
        how = f", with the operation {retry['operation_id']}" if retry["operation_id"] else ""
        at = with_zone(retry["at"].astimezone())
        out.stored(f"It was retried by {retry['by']} at {at}{how}.")
    if obstacle := about_obstacle(job_id, situation):
        out.literally(obstacle)
    if stack is None:
        if state == "running":
            out.say(f"To see its current line: awa job show {job_id} --stack", style="dim")
    elif not stack["taken_at"]:
        out.warn([f"The worker sent no stack within {STACK_WAIT_S:g} s. Run: awa doctor"])
    elif not stack["frames"]:
        out.say("The worker found no running handler. The job waits for a slot, or has just ended.")
    else:
        out.say("stack, most recent call last", style="bold")
        frames = [frame for frame in stack["frames"] if not is_own(frame["line"])]
        for frame in frames or stack["frames"]:
            style = "dim" if frame["library"] else None
            out.literally(f"  {frame['line']}\n    {frame['code']}", style=style)


def about_obstacle(job_id: int, situation: JobSituation) -> str | None:
    """Return what keeps a job from starting: its key, its queue, or the jobs ahead of it."""
    wait = situation["wait"]
    return about_line(job_id, situation) or (" ".join(_about_wait(wait)) if wait else None)


def about_line(job_id: int, situation: JobSituation) -> str | None:
    """Return what stops the key of a job, and the next step."""
    line = situation.get("line")
    if line is None:
        return None
    if failed := line["halted_by"]:
        subject = "It" if failed == job_id else f"Job {failed}"
        return (
            f"{subject} has failed and halted this concurrency key, so no later job starts.\n"
            f"After fixing the cause: {Command.of('job', 'retry', failed)}\n"
            f"To go on without it: {Command.of('job', 'cancel', failed)}"
        )
    if stopping := line["handler_of"]:
        if stopping == job_id:
            return "Its last attempt has ended, but it can't start again until that handler stops."
        return f"Its key waits for job {stopping}, whose handler or children are still running."
    if retried := line["retried"]:
        subject = "it" if retried == job_id else f"job {retried}"
        return (
            f"Later jobs of this concurrency key wait until {subject} has been retried "
            "successfully.\n"
            f"To try it now: {Command.of('job', 'retry', retried)}\n"
            f"To go on without it: {Command.of('job', 'cancel', retried)}"
        )
    if operation := line["operation_id"]:
        return f"Its key waits for an operation to remove jobs: awa bulk show {operation}"
    return None


def _about_wait(wait: live_status.Wait) -> Iterator[str]:
    queue = wait["queue"]
    is_stopped = queue["obstacle"] in queues.STOPPING
    if (is_stopped or wait["ahead"]) and (words := queues.about_obstacle(queue["queue"], queue)):
        yield words
    if holders := wait["holders"]:
        noun = plural("job", len(holders))
        yield f"Its concurrency key is held by the {noun} {', '.join(map(str, holders))}."
        yield from (signal["description"] for signal in wait["awaited_signals"])
    elif is_stopped:
        return
    elif wait["reason"] == "unknown_kind":
        yield f"None of the workers of the queue {queue['queue']} knows its kind."
    elif wait["ahead"] is None:
        yield "It is waiting."
    else:
        yield f"Jobs ahead of it: {counted(wait['ahead'])}."
    if wait["starts_in_s"] and not is_stopped:
        yield f"At the current rate, it starts in {roughly(wait['starts_in_s'])}."
