"""The first jobs of a preview, with the values that change."""

from dataclasses import replace
from typing import Final

from psycopg.types.json import Jsonb

from awa.batch.kinds.effects import OPTIONS
from awa.batch.request.candidates import Candidates, unless_skipped, values_after
from awa.batch.request.consequences.change import Change
from awa.batch.request.records.arguments import shown_sample
from awa.core.db import run
from awa.core.db.run import Connection, Row

SAMPLE_ROWS: Final = 10
_COMPARED: Final = ("kind", "queue", "state", "priority", "run_at", "tags", *OPTIONS)


async def read(conn: Connection, change: Change, jobs: Candidates, *, has_skips: bool) -> list[Row]:
    """Return the first jobs that would change. A duplicate comes with the job that is kept."""
    if has_skips and jobs.before_comparison is None:
        jobs = replace(jobs, where=unless_skipped(change, jobs.where))
    sample = await jobs.read(conn, jobs.sample, limit=SAMPLE_ROWS)
    if jobs.before_comparison is not None:
        await _add_kept(conn, sample)
    await _add_new_values(conn, change, jobs, sample)
    return await shown_sample(conn, sample, jobs.renames, spec=change.spec.to_json())


async def _add_kept(conn: Connection, sample: list[Row]) -> None:
    rows = await run.rows(
        conn, "kinds/kept_jobs", {"ids": list({job["kept_id"] for job in sample})}
    )
    kept = {job["id"]: job for job in await shown_sample(conn, rows, None)}
    for job in sample:
        job["kept"] = kept.get(job.pop("kept_id"))


async def _add_new_values(
    conn: Connection, change: Change, jobs: Candidates, sample: list[Row]
) -> None:
    """Add the values that change to each job: the old ones as fields, the new ones in `after`."""
    rows = await jobs.read(
        conn,
        "counting/sample_values",
        {"after": values_after(change, OPTIONS)},
        sampled=Jsonb({str(job["id"]): job.get("before") or {} for job in sample}),
    )
    by_id = {row["id"]: row for row in rows}
    for job in sample:
        job["after"] = {}
        row = by_id.get(job["id"])  # it may have been deleted since
        for name in _COMPARED:
            if row and row[name] != row[f"new_{name}"]:
                job.setdefault(name, row[name])
                job["after"][name] = row[f"new_{name}"]
