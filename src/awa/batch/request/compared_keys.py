"""Refuse a dedupe by a key that none of its jobs has, while they have a similar one."""

from typing import Final

from awa.batch.kinds.base import Kind
from awa.batch.kinds.dedupe import Dedupe
from awa.batch.request.candidates import matching
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import invalid_field
from awa.core.query.filter import JobFilter
from awa.core.query.redaction.masking import hidden_from_filters
from awa.core.query.rule_values import is_hidden

SEARCH_MAX_MS: Final = 60_000
EXAMPLES_MAX_JOBS: Final = 100


async def check(conn: Connection, spec: Kind, job_filter: JobFilter) -> None:
    """Raise `ValidationError` if the `per` of a dedupe looks misspelt."""
    if not isinstance(spec, Dedupe):
        return
    jobs = matching(spec, job_filter)
    async with jobs.reading(conn, SEARCH_MAX_MS, is_probe=True):
        await run.row(conn, "run/by_any_plan")
        rows = await jobs.read(
            conn, "kinds/keys_instead_of_per", path=spec.path, examples=EXAMPLES_MAX_JOBS
        )
    visible = (row["name"] for row in rows if not is_hidden(row["name"], hidden_from_filters.get()))
    if meant := next(visible, None):
        raise invalid_field(
            "per",
            f"no matching job has a value for {spec.path}, but they have {meant}",
            hint=f"to compare these jobs, use {meant}",
        )
