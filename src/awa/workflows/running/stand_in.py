"""Replays that have no attempt, and so run no step and write nothing."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

from awa.core.job import CURRENT_JOB, HANDLER_FIELDS, Job
from awa.workflows.calls.defaults import keep_arguments
from awa.workflows.errors import WorkflowChanged
from awa.workflows.journal import Journal
from awa.workflows.replay.state import Replay
from awa.workflows.running.runner import run_replay


class _StandIn(Job[Any]):
    __slots__ = ()

    def _drop(self, *args: Any, **options: Any) -> None:
        pass

    set_progress = update_metadata = follow_up = flush_progress_sync = _drop

    async def flush_progress(self) -> None:
        pass


def stand_in(job: Job[Any], **changes: Any) -> Job[Any]:
    """Return a job with the same values, which drops what its function reports."""
    return _StandIn(**{name: getattr(job, name) for name in HANDLER_FIELDS} | changes)


async def fits_original(
    stopped: Replay,
    load: Callable[[], Awaitable[Journal]],
    read_args: Callable[[], Any],
    args_json: str | bytes,
) -> bool:
    """Return whether a copy's replay has stopped only because an original had another `job.id`.

    The next replay with the same `originals` then accepts all such calls.
    """
    originals = stopped.originals
    error = stopped.error
    if originals is None or not isinstance(error, WorkflowChanged):
        return False
    if error.step in originals.fitting:
        return False

    async def fitting_with(job_id: int) -> set[str]:
        job = stand_in(
            stopped.job, id=job_id, created_at=originals.created_at[job_id], args=read_args()
        )
        CURRENT_JOB.set(job)
        scratch = replace(originals, fitting=set())
        journal = await load()
        replay = Replay(
            stopped.workflow, job, stopped.tasks, journal, stopped.clock, originals=scratch
        )
        keep_arguments(replay, args_json)
        await run_replay(replay)
        return scratch.fitting

    for job_id in originals.ids:
        # A task has its own current job.
        originals.fitting |= await asyncio.create_task(fitting_with(job_id))
    return error.step in originals.fitting
