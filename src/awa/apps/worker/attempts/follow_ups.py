"""Follow-ups: jobs that are inserted in the transaction that ends an attempt, or not at all.

A handler adds them with `job.follow_up(…)`, and a task with `on_completed` and `on_failed`. They
are checked at once and kept with the attempt. If the attempt ends in another way, they are dropped.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from awa.apps.worker.support.exceptions import only_exceptions
from awa.core import context
from awa.core.db.run import Connection
from awa.core.engine.inserting.enqueue import enqueue_many
from awa.core.engine.observing import metrics
from awa.core.errors import invalid_field
from awa.core.job import ENQUEUED_BY_KEY, Job
from awa.core.options import JobOptions, check_options
from awa.core.tasks.draft_connections import FOR_LATER_JOBS, warn_of_unused
from awa.core.tasks.prepare import NewJob, prepare
from awa.core.tasks.task import FollowUps, Tasks
from awa.core.telemetry import tracing


def make_follow_up(args: object, options: JobOptions, tasks: Tasks) -> NewJob:
    """Return a follow-up, checked. Raises ValidationError as an insert does."""
    job = prepare(args, check_options(options), tasks)
    warn_of_unused([args], FOR_LATER_JOBS)
    if "unique_opts" in job.options:
        # Its insert might wait for another transaction with the same key. That would delay the
        # end of up to a thousand attempts.
        raise invalid_field(
            "unique_opts",
            "a follow-up can't be unique or debounced",
            hint="insert the job in the handler, with client.insert",
        )
    return job


def follow_ups_from(hook: FollowUps[Any], job: Job[Any], tasks: Tasks) -> list[NewJob]:
    """Return the jobs that a task's `on_completed` or `on_failed` returns: none, one or a list."""
    with only_exceptions():
        returned = hook(job)
    if returned is None:
        returned = []
    calls = returned if isinstance(returned, list | tuple) else [returned]
    # Middleware and the attempt's span have ended, so these jobs get the contexts of the job.
    jobs = [context.call_with(job.context, make_follow_up, call, {}, tasks) for call in calls]
    inherited: dict[str, Any] = {ENQUEUED_BY_KEY: job.id}
    if (trace := job.metadata.get(tracing.KEY)) is not None:
        inherited[tracing.KEY] = trace
    for follow_up in jobs:
        follow_up.options["metadata"] = follow_up.options.get("metadata", {}) | inherited
    return jobs


async def insert_follow_ups(conn: Connection, jobs: Sequence[NewJob]) -> None:
    """Insert follow-ups in the caller's transaction."""
    await enqueue_many(conn, jobs)
    for queue, count in Counter(job.options["queue"] for job in jobs).items():
        metrics.INSERTED.add(count, queue)
