"""For `awa job show`: when a waiting job will start, and where a running one is."""

import asyncio
from time import monotonic
from typing import Final

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.engine import change as engine
from awa.core.options import SEQUENTIAL_KEY
from awa.core.settings import Settings
from awa.core.units.formatting import counted, format_span, plural
from awa.jobs import origin, whereabouts
from awa.toolkit.cli.output import Output

STACK_WAIT_S: Final = 10.0
STACK_POLL_S: Final = 0.1


async def read(conn: Connection, job_id: int, *, with_stack: bool) -> Row:
    """Return the job's `worker`, its `wait` and its `stack`, each None if there is none."""
    if with_stack:
        await whereabouts.request_stack(conn, job_id)
    job = await engine.read_job(conn, job_id)
    if job is None:
        raise engine.no_job(job_id)
    is_started = job["state"] in {"running", "completed"}
    worker = await run.row(conn, "jobs/last_runtime", {"id": job_id}) if is_started else None
    stack = None
    until_s = monotonic() + STACK_WAIT_S
    while with_stack and monotonic() < until_s:
        stack = await whereabouts.stack_of(conn, job)
        if stack is None or stack["taken_at"]:
            break
        await asyncio.sleep(STACK_POLL_S)
    wait = await whereabouts.wait_of(conn, job) if job["state"] == "available" else None
    came_from = await origin.origin_of(conn, job, Settings.from_env().logs_url)
    where: Row = {"worker": worker, "wait": wait, "stack": stack, "origin": came_from}
    if SEQUENTIAL_KEY in job["metadata"]:
        where["line"] = await run.row(conn, "jobs/line_obstacles", {"id": job_id})
    return where


def show(out: Output, job_id: int, state: str, where: Row) -> None:
    """Write the result of `read`."""
    worker = where["worker"]
    wait = where["wait"]
    stack = where["stack"]
    if worker:
        runs = "runs" if state == "running" else "ran"
        out.say(f"It {runs} on {worker['host']}, process {worker['pid']}.")
    for sentence in origin.describe(where["origin"]):
        out.literally(sentence)
    if obstacle := about_line(job_id, where):
        out.literally(obstacle)
    elif wait:
        out.say(_wait(wait))
    if stack is None:
        if state == "running":
            out.say(f"To see its current line: awa job show {job_id} --stack", style="dim")
    elif not stack["taken_at"]:
        out.warn([f"The worker sent no stack within {STACK_WAIT_S:g} s. Run: awa doctor"])
    elif not stack["frames"]:
        out.say("The worker found no running handler. The job waits for a slot, or has just ended.")
    else:
        out.say("stack, most recent call last", style="bold")
        for frame in stack["frames"]:
            style = "dim" if frame["library"] else None
            out.literally(f"  {frame['line']}\n    {frame['code']}", style=style)


def about_line(job_id: int, where: Row) -> str | None:
    """Return what stops the key of a sequential job, and the next step."""
    line = where.get("line", {})
    if failed := line.get("halted_by"):
        subject = "It" if failed == job_id else f"Job {failed}"
        return (
            f"{subject} has failed and halted this concurrency key, so no later job starts.\n"
            f"After fixing the cause: awa job retry {failed}\n"
            f"To go on without it: awa job cancel {failed}"
        )
    if stopping := line.get("handler_of"):
        return f"Its key waits for the handler of job {stopping}, which outlives its attempt."
    if retried := line.get("retried"):
        subject = "it" if retried == job_id else f"job {retried}"
        return (
            f"Later jobs of this concurrency key wait until {subject} has been retried "
            "successfully.\n"
            f"To try it now: awa job retry {retried}\n"
            f"To go on without it: awa job cancel {retried}"
        )
    if operation := line.get("operation_id"):
        return f"Its key waits for an operation to remove jobs: awa bulk show {operation}"
    return None


def _wait(wait: Row) -> str:
    queue = wait["queue"]
    if queue["paused"]:
        return f"The queue {queue['queue']} is paused."
    if not queue["workers"]:
        return f"No worker serves the queue {queue['queue']}."
    if holders := wait["holders"]:
        noun = plural("job", len(holders))
        return f"Its concurrency key is held by the {noun} {', '.join(map(str, holders))}."
    ahead = f"Jobs ahead of it: {counted(wait['ahead'])}." if wait["ahead"] else "It is waiting."
    if wait["starts_in_s"] is None:
        return ahead
    return f"{ahead} At the current rate, it starts in about {format_span(wait['starts_in_s'])}."
