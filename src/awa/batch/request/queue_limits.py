"""Refuse to move jobs out of a limited queue into a queue that nobody has set up.

A worker that serves all queues would start them there at full speed. Previews, submissions, the
start of an operation and new rules all make this check.
"""

from typing import Final

from psycopg import sql

from awa.batch.kinds.base import Kind
from awa.batch.request.candidates import in_source
from awa.batch.request.consequences.change import Change
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import ValidationError, invalid_field
from awa.core.query.filter import JobFilter
from awa.core.query.searching import search_text
from awa.core.query.ties import columns_of
from awa.core.units.formatting import rate_words

SEARCH_MAX_MS: Final = 60_000


async def check(
    conn: Connection, spec: Kind, job_filter: JobFilter, *, is_rule: bool = False
) -> None:
    """Raise `ValidationError` if a new queue would free some of the jobs from their limit."""
    new_queue = getattr(spec, "queue", None)
    if new_queue is None:
        return
    limits = await run.rows(conn, "request/limits_left_for_new_queue", {"queue": new_queue})
    if not limits:
        return
    # A rule also moves later jobs, so the queues that it names count even if they are empty.
    named = (job_filter.queue, *(job_filter.queues or ())) if is_rule else ()
    limit = next((limit for limit in limits if limit["queue"] in named), None)
    if limit := limit or await _first_left(conn, spec, job_filter, limits):
        raise _refusal(limit, new_queue)


async def _first_left(
    conn: Connection, spec: Kind, job_filter: JobFilter, limits: list[Row]
) -> Row | None:
    """Return a limit that applies to one of the jobs that would move."""
    jobs = in_source(spec.jobs, job_filter)
    skip_reason = Change(spec, job_filter).looked_up_reason
    holes = {"columns": sql.SQL(columns_of("j")), "skip_reason": sql.SQL(skip_reason)}
    async with jobs.reading(conn, SEARCH_MAX_MS, is_probe=True):
        await run.row(conn, "run/by_any_plan")
        jobs = await jobs.narrowed(conn)
        rows = await jobs.read(
            conn,
            "request/first_limit_left",
            holes,
            limited_queues=[limit["queue"] for limit in limits],
            limit_rules=[limit["rule_id"] for limit in limits],
            served_kinds=limits[0]["kinds"],
            **spec.params(),
        )
    left = [(row["queue"], row["rule_id"]) for row in rows]
    return next((limit for limit in limits if (limit["queue"], limit["rule_id"]) in left), None)


def _refusal(limit: Row, new_queue: str) -> ValidationError:
    options = []
    if limit["rate_limit"] is not None:
        options += ["--rate", rate_words(limit["rate_limit"], limit["rate_period_s"])]
    if limit["max_running"] is not None:
        options += ["--max-running", limit["max_running"]]
    to_limit = Command.of("queue", "limit", *options).plus_name(new_queue)
    if limit["cost"]:  # only a rule can have one
        jobs = search_text.write(JobFilter(queue=new_queue))
        to_limit = Command.of("rule", "limit", *options, "--cost", limit["cost"], jobs)
    to_pause = Command.of("queue", "pause").plus_name(new_queue)
    to_create = Command.of("queue", "limit", "--rate", "off").plus_name(new_queue)
    in_rule = f" (rule {str(limit['rule_id'])[:8]})" if limit["rule_id"] else ""
    return invalid_field(
        "queue",
        f"the queue {new_queue} doesn't exist, and a worker that serves all queues would start "
        f"the jobs there without the limit of {limit['queue']}{in_rule}",
        hint=f"first limit it: {to_limit}; or pause it: {to_pause}; or create it without a limit: "
        f"{to_create}",
    )
