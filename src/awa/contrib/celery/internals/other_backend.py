"""Report cancelled jobs to other result backends. Awa's backend reads the jobs directly."""

import json
from typing import Any, Final

from celery import states
from celery.backends.base import DisabledBackend

from awa.contrib.celery.database import close_old_connections, database_of
from awa.contrib.celery.internals.backend import Backend
from awa.contrib.celery.messages import TICK, celery_metadata
from awa.core.telemetry.background import suppressed

TAKE_MAX_JOBS: Final = 200
# If a worker can't reach the backend, another one takes its jobs after this time.
LEASE_S: Final = 60.0


def kinds_with_other_backend(app: Any) -> list[str]:
    """Return the names of the tasks whose states are stored elsewhere than at the broker's URL."""
    jobs = database_of(app.conf.broker_read_url)

    def is_other(backend: Any) -> bool:
        if isinstance(backend, Backend):
            return database_of(backend.url) is not jobs
        return not isinstance(backend, DisabledBackend)

    return [name for name, task in list(app.tasks.items()) if is_other(task.backend)]


def store_cancellations(app: Any) -> bool:
    """Store the states of some jobs that were cancelled or restored. True if there may be more."""
    if not (kinds := kinds_with_other_backend(app)):
        return False
    database = database_of(app.conf.broker_read_url)
    limits = {"limit": TAKE_MAX_JOBS, "lease_s": LEASE_S}
    with suppressed():
        rows = database.rows("celery/take_cancellations", kinds=kinds, **limits)
    if not rows:
        return False
    close_old_connections()  # the backend may be Django's database
    for job_id, _, kind, job_state, metadata, created_s, reason in rows:
        if job_state is not None:  # otherwise the job was deleted
            meta = celery_metadata(json.loads(metadata or "{}"), job_id, created_s)
            _store(app.tasks[kind], meta, job_state, reason)
    database.rows("celery/end_cancellations", job_ids=[row[0] for row in rows], due_at=rows[0][1])
    return len(rows) == TAKE_MAX_JOBS


def _store(task: Any, meta: dict[str, Any], job_state: str, reason: str | None) -> None:
    is_ignored = task.ignore_result or meta.get("ignore_result")
    if TICK in meta or (is_ignored and not task.store_errors_even_if_ignored):
        return
    state = task.backend.get_task_meta(meta["id"], cache=False)["status"]
    if job_state == "cancelled":
        if state not in states.READY_STATES:
            # Without the request, because its chord waits for a retry of the job.
            task.backend.mark_as_revoked(meta["id"], reason or "cancelled")
    elif state == states.REVOKED:
        # Unlike `forget`, this doesn't remove a success that has just arrived.
        task.backend.store_result(meta["id"], None, states.PENDING)
