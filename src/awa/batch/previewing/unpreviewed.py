"""Warnings for changes that are made without a preview."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from psycopg import sql

from awa.batch.consequences.change import Change
from awa.batch.kinds.base import Kind, get
from awa.batch.previewing import consequence_counts, consequence_words, groups, moves
from awa.batch.selecting.candidates import matching
from awa.core.db.run import Connection
from awa.core.query.filter import JobFilter


async def of_job(conn: Connection, op_kind: str, spec: Mapping[str, Any], job_id: int) -> list[str]:
    """Return the warnings for a change that does to one job what this operation would.

    Call it before the change, with a spec that has been checked.
    """
    job_filter = JobFilter(ids=[job_id])
    change = Change(get(op_kind).model_construct(**spec), job_filter)
    jobs = replace(matching(change.spec, job_filter), jobs=sql.SQL("awa.job_places"))
    counted = await consequence_counts.warnings(conn, change, jobs)
    warnings = [consequence_words.text(case) for case in counted if case.jobs]
    if spec.get("queue"):
        moved = await groups.read(conn, change, jobs, hints=False)
        warnings += moves.sentences(await moves.read(conn, change, moved.changing))
    return warnings


async def of_rule(conn: Connection, spec: Kind, job_filter: JobFilter) -> list[str]:
    """Compare the queues that a new rule names with its target. This reads no jobs."""
    return moves.sentences(await moves.read(conn, Change(spec, job_filter, is_rule=True)))
