"""Follow-ups: jobs that are inserted in the transaction that ends an attempt, or not at all.

A handler adds them with `job.follow_up(…)`, and a task with `on_completed` and `on_failed`. They
are checked at once and kept with the attempt. If the attempt ends in another way, they are dropped.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

from awa.apps.worker.support.exceptions import only_exceptions
from awa.core import context
from awa.core.db.run import Connection
from awa.core.engine.inserting.enqueue import enqueue_follow_ups
from awa.core.engine.inserting.published import for_later, with_published
from awa.core.engine.observing import metrics
from awa.core.engine.working.finish import AttemptError
from awa.core.errors import text_of
from awa.core.job import ENQUEUED_BY_KEY, Job
from awa.core.json import bounded
from awa.core.options import JobOptions, check_options
from awa.core.tasks.draft_connections import FOR_LATER_JOBS, refuse_unused
from awa.core.tasks.prepare import NewJob, check_complete, prepare, prepare_unchecked
from awa.core.tasks.task import FollowUps, Tasks
from awa.core.telemetry import tracing

CAUSE_MAX_CHARS: Final = 1_000


def make_follow_up(args: object, options: JobOptions, tasks: Tasks) -> NewJob:
    """Return a follow-up, checked. Raises ValidationError as an insert does."""
    checked = check_options(options)
    job = prepare(args, checked, tasks)
    refuse_unused([args], FOR_LATER_JOBS)
    return for_later(job, args, checked, tasks)


def follow_ups_from(hook: FollowUps[Any], job: Job[Any], tasks: Tasks) -> list[NewJob]:
    """Return the jobs that a task's `on_completed` or `on_failed` returns: none, one or a list."""
    with only_exceptions():
        returned = hook(job)
    if returned is None:
        returned = []
    calls = returned if isinstance(returned, list | tuple) else [returned]
    refuse_unused(calls, FOR_LATER_JOBS)
    # Middleware and the attempt's span have ended, so these jobs get the contexts of the job.
    jobs = [context.call_with(job.context, prepare_unchecked, call, {}, tasks) for call in calls]
    inherited: dict[str, Any] = {ENQUEUED_BY_KEY: job.id}
    if (trace := job.metadata.get(tracing.KEY)) is not None:
        inherited[tracing.KEY] = trace
    for follow_up in jobs:
        options = follow_up.options
        metadata = context.with_scope(options.get("metadata", {}), job.metadata)
        keys = sorted(key for key, value in job.context.items() if value is not None)
        if "unique_opts" in options and keys:
            # Without a declared scope, the whole context counts. Nobody could act on a refusal.
            metadata = {context.SCOPE_KEY: keys, **metadata}
        options["metadata"] = {**metadata, **inherited}
        check_complete(options)
    return [for_later(new, call, {}, tasks) for new, call in zip(jobs, calls, strict=True)]


def loss_note(problem: BaseException) -> str:
    """Return the line of a job's traceback that says why its `on_failed` jobs are missing."""
    cause = bounded(f"{type(problem).__name__}: {text_of(problem)}", CAUSE_MAX_CHARS)
    return f"the follow-ups of on_failed couldn't be enqueued: {cause}"


def with_loss(error: AttemptError | None, problem: BaseException) -> AttemptError:
    """Add that line to an attempt's error, whose message stays, because programs compare it.

    An attempt that starts to wait for a callback has no error yet.
    """
    if error is None:
        return {"error": loss_note(problem), "kind": "LostFollowUps", "lost_follow_ups": True}
    traceback = "\n".join(filter(None, [error.get("traceback"), loss_note(problem)]))
    return {**error, "traceback": traceback, "lost_follow_ups": True}


async def insert_follow_ups(conn: Connection, jobs: Sequence[NewJob]) -> None:
    """Insert follow-ups in the caller's transaction."""
    jobs = await with_published(conn, jobs)
    await enqueue_follow_ups(conn, jobs)
    for queue, count in Counter(job.options["queue"] for job in jobs).items():
        metrics.INSERTED.add(count, queue)
