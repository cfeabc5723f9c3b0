"""Warnings for changes that are made without a preview."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from psycopg import sql

from awa.batch.kinds.base import Kind, get
from awa.batch.kinds.calls import Comparison
from awa.batch.kinds.edit_args import EditArgs
from awa.batch.preview.advice import consequence_words, move_words, relatives
from awa.batch.preview.counting import groups, moves
from awa.batch.request import consequence_counts
from awa.batch.request.candidates import matching
from awa.batch.request.consequences.change import Change
from awa.batch.request.plan import ParsedOperation
from awa.core.db.reading import without_jit
from awa.core.db.run import Connection
from awa.core.errors import TooSlow
from awa.core.fleet.gather import gather
from awa.core.query.advising import remarks
from awa.core.query.filter import JobFilter
from awa.toolkit.fleet import Target

PATHS_MAX_MS: Final = 2_000
_SAMPLE: Final = {"examined_jobs": 10_000, "sample_jobs": 20}


async def of_request(target: Target, operation: ParsedOperation) -> list[str]:
    """Warn if an edit misses the arguments of Django's tasks. Call it before the submission."""
    if not isinstance(edit := operation.spec, EditArgs):
        return []
    parts = await gather(target, lambda _, conn: _of_edit(conn, edit, operation.filter))
    return remarks.by_database(parts.results)


async def _of_edit(conn: Connection, edit: EditArgs, job_filter: JobFilter) -> list[str]:
    jobs = matching(edit, job_filter)
    try:
        async with jobs.reading(conn, PATHS_MAX_MS, is_probe=True):
            (row,) = await jobs.read(conn, "kinds/django_calls", **_SAMPLE)
    except TooSlow:
        return ["Comparing the paths with the jobs took too long. Check an edited job."]
    renames = edit.rename or {}
    written = [*(edit.set or ()), *renames.values()]
    return Comparison(row).of_django_paths(written, [*(edit.remove or ()), *renames])


async def of_job(conn: Connection, op_kind: str, spec: Mapping[str, Any], job_id: int) -> list[str]:
    """Return the warnings for a change that does to one job what this operation would.

    Call it before the change, with a spec that has been checked.
    """
    job_filter = JobFilter(ids=[job_id])
    change = Change(get(op_kind).model_construct(**spec), job_filter, has_all_ids=True)
    jobs = replace(matching(change.spec, job_filter), jobs=sql.SQL("awa.job_places"))
    async with without_jit(conn):
        counted = await consequence_counts.warnings(conn, change, jobs)
        warnings = [consequence_words.text(case) for case in counted if case.jobs]
        if spec.get("queue"):
            moved = await groups.read(conn, change, jobs, hints=False)
            warnings += move_words.sentences(await moves.read(conn, change, moved.changing))
    if "letters" in change.spec.relatives:
        warnings += await relatives.about_dead_letters(conn, job_id)
    return warnings


async def of_rule(conn: Connection, spec: Kind, job_filter: JobFilter) -> list[str]:
    """Compare the queues that a new rule names with its target. This reads no jobs."""
    return move_words.sentences(await moves.read(conn, Change(spec, job_filter, is_rule=True)))
