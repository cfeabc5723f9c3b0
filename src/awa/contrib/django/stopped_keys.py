"""The admin's notes about halted or blocked sequential keys, with links to their repairs."""

from typing import Final

from awa.core.db import run
from awa.core.db.reading import run_query
from awa.core.db.run import Connection, Row
from awa.monitoring.diagnosing import halt_findings

_SEARCHES: Final = {"key_halted": "is:halting", "key_blocked": "is:sequential state:retryable"}


async def of_all_keys(conn: Connection) -> list[Row]:
    """Return a note for each cause that stops keys."""
    notes = []
    for finding in halt_findings.about_halts(await run_query(conn, halt_findings.query())):
        repair: Row = {}
        if finding.job_id and (search := _SEARCHES.get(finding.code)):
            search += f" cause:{finding.subject}" if finding.subject else ""
            repair = await _repair(conn, finding.job_id) | {"q": search}
        notes.append({"title": finding.title, "next_step": finding.next_step, **repair})
    return notes


async def of_job(conn: Connection, job_id: int) -> list[Row]:
    """Return the note about a failure that the key of this job waits for, if there is one."""
    if not (repair := await _repair(conn, job_id)):
        return []
    first = repair["job_id"]
    return [{"title": f"Job {first} has failed", "q": f"id:{first}", **repair}]


async def _repair(conn: Connection, job_id: int) -> Row:
    """Return the failed job that a job's key waits for, and the operations that apply to it."""
    (line,) = await run.rows(conn, "jobs/line_obstacles", {"id": job_id})
    if line["retried"]:
        return {"job_id": line["retried"], "retry": "retry", "remove": "cancel"}
    if line["is_dead_letter"]:
        return {"job_id": line["halted_by"], "retry": "retry_from_dlq", "remove": "purge_dlq"}
    if line["halted_by"]:
        return {"job_id": line["halted_by"], "retry": "retry", "remove": "discard"}
    return {}
