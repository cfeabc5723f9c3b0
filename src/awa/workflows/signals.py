"""Send and remove signals as an operator."""

from typing import TypedDict

from awa.core.checks import JOB_ID_MAX, check_actor, check_whole_number
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine import change as engine
from awa.core.errors import Conflict, NotFound
from awa.core.units.formatting import exact_time
from awa.workflows.read import waits
from awa.workflows.service import send_signal


class SentSignal(TypedDict):
    """A signal that has been stored."""

    id: int
    job_id: int
    name: str
    warnings: list[str]


async def send_as_operator(
    conn: Connection,
    job_id: int,
    name: str,
    payload: object,
    *,
    actor: str | None,
    idempotency_key: str | None = None,
) -> SentSignal:
    """Send a signal, and record it in the timeline without its payload. Raises as `send_signal`."""
    async with conn.transaction():
        wait = (await waits(conn, [engine.check_job_id(job_id)])).get(job_id)
        signal_id = await send_signal(
            conn, job_id, name, payload, by=actor, idempotency_key=idempotency_key
        )
        await engine.record_change(conn, job_id, f"signalled {_quoted(conn, name)}", actor, sets={})
    warnings = []
    if wait is None or name not in wait["signals"]:
        now = f" It is {wait['description'][0].lower()}{wait['description'][1:]}." if wait else ""
        warnings.append(
            f"Job {job_id} isn't waiting for this signal now, but keeps it for later.{now}"
        )
    return {"id": signal_id, "job_id": job_id, "name": name, "warnings": warnings}


async def latest_step(conn: Connection, job_id: int) -> int:
    """Return how far a workflow has come. Read it before the wait that an operator is shown."""
    return int(await run.value(conn, "workflows/latest_step", {"job_id": job_id}))


async def refuse_second_answer(conn: Connection, job_id: int, name: str, seen_step: int) -> None:
    """Raise Conflict if the wait at the time of a `latest_step` has an answer or is over.

    The signal would answer the workflow's next wait. Otherwise, send it in the same transaction.
    """
    wait = await run.row(conn, "workflows/lock_wait", {"job_id": job_id, "name": name})
    awaited = wait["names"] if wait else []
    params = {"job_id": job_id, "names": [name, *awaited], "step": seen_step}
    answer = await run.row(conn, "workflows/answers_since", params)
    if answer and answer["name"]:
        raise Conflict(
            f"your signal wasn't sent, because {answer['sent_by']} has already sent "
            f"“{answer['name']}” at {exact_time(answer['sent_at'])}"
        )
    if answer or name not in awaited:
        raise Conflict("your signal wasn't sent, because the workflow has continued meanwhile")


async def remove_signal(conn: Connection, job_id: int, signal_id: int, *, actor: str | None) -> str:
    """Remove a signal that a workflow hasn't received, and return its name. Raises NotFound."""
    check_whole_number(signal_id, "signal_id", 1, JOB_ID_MAX)
    params = {"job_id": engine.check_job_id(job_id), "signal_id": signal_id}
    reason = f"removed by {check_actor(actor, field='by') if actor else 'an operator'}"
    if not (rows := await run.rows(conn, "workflows/remove_signal", params | {"why": reason})):
        hint = f"run: awa workflow show {job_id}"
        raise NotFound(f"job {job_id} has no unreceived signal {signal_id}", hint=hint)
    return str(rows[0]["name"])


def _quoted(conn: Connection, name: str) -> str:
    """Other encodings may lack the typographic marks."""
    is_unicode = conn.info.parameter_status("server_encoding") == "UTF8"
    return f"“{name}”" if is_unicode else f'"{name}"'
