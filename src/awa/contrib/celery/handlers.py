"""The handlers of Celery's tasks.

Each Celery task is an async task of Awa. Its handler decides whether the task starts, runs it in
the pool, and ends the attempt with the effects that the task has recorded.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from functools import partial
from time import time
from types import SimpleNamespace
from typing import Any, Final, cast

import orjson

from awa.apps.client.client import AsyncClient
from awa.apps.worker.attempts.attempt import Attempt, StopReason
from awa.apps.worker.attempts.crash_records import stop_culprit
from awa.apps.worker.attempts.expiry import EXPIRED_AFTER_SHUTDOWN, continues_after_shutdown
from awa.apps.worker.attempts.results import RETURNED, AttemptResult
from awa.apps.worker.running.executors import InPool
from awa.apps.worker.running.job import RunningJob
from awa.apps.worker.running.timeouts import applies_timeout, timeout_of_job
from awa.apps.worker.support.exceptions import ProcessDied, RemoteTraceback, is_cancelling
from awa.contrib.celery import process
from awa.contrib.celery.effects import JOIN_CHORD, REPORT_END, Claim
from awa.contrib.celery.internals.application import Application, Limits
from awa.contrib.celery.internals.beat import SEND_TASK
from awa.contrib.celery.internals.reports import Call, Report
from awa.contrib.celery.messages import BODY, KEY, TICK, celery_metadata, time_of
from awa.contrib.celery.start_checks import RateLimit, RevokedAndProbes, StartRecorder, meta_of
from awa.contrib.celery.threads import ThreadPool
from awa.core.db.errors import RuntimeGone
from awa.core.errors import NotFound
from awa.core.job import JOB_COLUMNS, Job
from awa.core.outcome import Cancel, Snooze
from awa.core.states import JobState
from awa.core.tasks.prepare import Draft
from awa.core.tasks.task import Tasks

# A task is interrupted at its time limit, and killed this much later.
KILL_AFTER_S: Final = 0.5
# During a deploy, a tick waits this long for a worker that knows its entry.
UNKNOWN_ENTRY_MAX_S: Final = 600.0
UNKNOWN_ENTRY_INTERVAL_S: Final = 1.0
_LOST_CAUSE: Final = "the worker is gone, and without acks_late a task isn't started again"
_NO_FIELDS: Final = dict.fromkeys(JOB_COLUMNS)
_SHARED_FIELDS: Final = (
    "id",
    "queue",
    "priority",
    "attempt",
    "max_attempts",
    "created_at",
    "parent_id",
    "interruptions",
)


class Handlers:
    """Runs the tasks of an application for a client."""

    def __init__(self, client: AsyncClient, celery: Application) -> None:
        self.threads: ThreadPool | None = None  # of the pools threads and solo
        self.waiting: set[Attempt] = set()  # for the pool; a hold or a pause hands them back
        self.totals: Counter[str] = Counter()  # started tasks, by name
        self._client = client
        self._celery = celery
        self._in_process = Tasks().add(dict, process.run, kind=KEY, executor="process")
        self._marks = RevokedAndProbes(client.connection)
        self._starts = StartRecorder(client.connection)
        self._limits: dict[str, tuple[Limits, RateLimit | None]] = {}
        self._kinds: set[str] = set()
        self.add_tasks()
        queue = celery.queue_of("celery.chord")
        client.tasks.add(dict, self._join_chord, kind=JOIN_CHORD, queue=queue)
        client.tasks.add(dict, self._report_end, kind=REPORT_END, queue=queue)

    def add_tasks(self) -> None:
        """Register the application's tasks. Call it again to pick up new or changed tasks."""
        self._celery.forget_tracers()
        self._limits.clear()
        for kind in self._celery.app.tasks.keys() - self._kinds:
            queue = self._celery.queue_of(kind)
            task = self._celery.app.tasks[kind]
            self._client.tasks.add(
                dict,
                self._handle,
                None,
                task.run if task.typing else None,  # as Celery checks calls
                kind=kind,
                queue=queue,
                on_failed=_report_later,
                keep=getattr(task, "awa_keep", None),
            )
            self._kinds.add(kind)

    def add_ticks(self, queue: str) -> None:
        """Register the handler for ticks whose task this application doesn't have."""
        if SEND_TASK not in self._kinds:
            self._client.tasks.add(dict, self._handle, kind=SEND_TASK, queue=queue)
            self._kinds.add(SEND_TASK)

    def _limits_of(self, kind: str) -> tuple[Limits, RateLimit | None]:
        if kind not in self._limits:
            limits = self._celery.limits(kind)
            self._limits[kind] = limits, RateLimit(limits.per_second) if limits.per_second else None
        return self._limits[kind]

    @applies_timeout
    async def _handle(self, job: Job[Any]) -> object:
        attempt = _attempt_of(job)
        row = attempt.row
        celery = self._celery
        meta = meta_of(row)
        claim = Claim(str(attempt.ledger.runtime_id), row.claim_no, row.lane_seq)
        call = Call(
            row.job_id, row.kind, row.queue, row.priority, row.attempt, row.args, meta, claim
        )
        if TICK in meta:
            return await self._tick(attempt, call)
        limits, rate = self._limits_of(row.kind)
        if row.errors and not limits.acks_late and await self._starts.is_interrupted(row):
            return await _ending_of(attempt, celery.lost, call, _LOST_CAUSE)
        if _is_expired(attempt, meta):
            return await self._expire(attempt, call)
        if rate is not None and (back_s := await rate.wait()) is not None:
            return Snooze(back_s)
        await self._marks.renew(attempt)
        # A job that was cancelled and runs again was retried by an operator.
        is_overruled = row.errors and row.errors[-1].get("kind") in ("Cancelled", "Revoked")
        if not is_overruled and (
            celery.is_revoked_here(meta["id"]) or self._marks.is_revoked(meta)
        ):
            return await _ending_of(attempt, celery.revoked, call, "revoked")
        if self._marks.is_probe(row):
            call = call._replace(is_probe=True)
        if celery.announces:
            await asyncio.to_thread(celery.announce, call)
        return await self._run(job, call, limits)

    async def _expire(self, attempt: Attempt, call: Call) -> AttemptResult:
        ending = await _ending_of(attempt, self._celery.revoked, call, "expired")
        if ending.error is not None and attempt.was_stopped_by_shutdown:
            return ending._replace(error=ending.error | {"error": EXPIRED_AFTER_SHUTDOWN})
        return ending

    async def _tick(self, attempt: Attempt, call: Call) -> object:
        if self._celery.beat.has(call.meta[TICK]):
            return await _ending_of(attempt, self._celery.publish_tick, call)
        if time() < attempt.row.created_at_s + UNKNOWN_ENTRY_MAX_S:
            return Snooze(UNKNOWN_ENTRY_INTERVAL_S)
        return Cancel(f"beat_schedule has no entry {call.meta[TICK]!r}")

    async def _run(self, job: Job[Any], call: Call, limits: Limits) -> AttemptResult:
        attempt = _attempt_of(job)
        celery = self._celery
        if attempt.ledger.processes is None:  # in awa.testing
            return await _ending_of(attempt, celery.run, call)
        if (timeout_s := timeout_of_job(attempt)) is not None:  # it replaces the hard limit
            _, soft_s = call.meta.get("timelimit") or (None, None)
            call = call._replace(meta={**call.meta, "timelimit": [timeout_s, soft_s]})
        limit_s = (call.meta.get("timelimit") or [None])[0] or limits.time_limit_s
        has_begun = False

        async def begin() -> None:
            nonlocal has_begun
            await self._stop_waiting(job)
            if not (limits.acks_late or await self._starts.record(attempt)):
                raise RuntimeGone("this worker no longer owns the attempt")
            has_begun = True
            self.totals[call.kind] += 1

        try:
            report = await self._run_in_pool(job, call, limit_s, begin)
        except RuntimeGone:
            return RETURNED
        except TimeoutError:
            if not has_begun:
                raise
            return await _ending_of(attempt, celery.timed_out, call, limit_s)
        except GeneratorExit:
            raise
        except BaseException as problem:  # an escaped exception must not cause a rerun
            is_stopped = attempt.why is not None or is_cancelling()
            if is_stopped and not (
                attempt.why is StopReason.SHUTDOWN and has_begun and not limits.acks_late
            ):
                raise asyncio.CancelledError from None
            if not has_begun:
                raise
            return await self._lost(attempt, call, None if is_stopped else problem)
        return _ending(attempt, report)

    async def _lost(
        self, attempt: Attempt, call: Call, cause: BaseException | None
    ) -> AttemptResult:
        """End an attempt whose process is gone. Without a cause, the shutdown has killed it."""
        text = "the task outlasted the shutdown of its worker" if cause is None else repr(cause)
        exit_reason = cause.exit_reason if isinstance(cause, ProcessDied) else None
        culprit = stop_culprit(attempt.row, exit_reason) if exit_reason else None
        if culprit is None or culprit.error is None:
            return await _ending_of(attempt, self._celery.lost, call, text)
        lost = partial(self._celery.lost, is_final=True)
        ending = await _ending_of(attempt, lost, call, culprit.error["error"])
        return ending._replace(outcome="failed", error=culprit.error)

    async def _run_in_pool(
        self, job: Job[Any], call: Call, limit_s: float | None, begin: Callable[[], Awaitable[None]]
    ) -> Report:
        attempt = _attempt_of(job)
        if self.threads is not None:
            self.waiting.add(attempt)
            try:
                return await self.threads.run(partial(self._celery.run, call), begin)
            finally:
                self.waiting.discard(attempt)
        task = self._in_process
        if limit_s:
            task = replace(task, timeout_s=limit_s + KILL_AFTER_S)
        # The process needs few of the job's fields, and sending the others would cost time.
        sent = SimpleNamespace(
            **_NO_FIELDS, is_cancelled=job.is_cancelled, should_stop=job.should_stop
        )
        vars(sent).update({name: getattr(job, name) for name in _SHARED_FIELDS})
        sent.kind = KEY
        sent.args = tuple(call)
        if "_awa_cron" in job.metadata:  # a periodic task reads its tick from awa.current_job()
            sent.metadata = {"_awa_cron": job.metadata["_awa_cron"]}
        assert attempt.ledger.processes is not None
        in_pool: Any = InPool(attempt.runner, attempt.ledger.processes, begin)
        attempt.run_in(in_pool)
        report: Report | None = (await in_pool.run(attempt, task, sent)).value
        if attempt.why is not None and attempt.ended:  # the job was cancelled
            raise asyncio.CancelledError
        if report is None:
            raise TimeoutError if attempt.why is None else asyncio.CancelledError
        return report

    @applies_timeout
    async def _join_chord(self, job: Job[Any]) -> AttemptResult:
        attempt = _attempt_of(job)
        meta = {"id": job.args["group_id"]}
        call = Call(job.id, job.kind, job.queue, job.priority, job.attempt, attempt.row.args, meta)
        *_, inherited = job.args[BODY]
        if not inherited.get("headers"):
            return await _ending_of(attempt, self._celery.join_chord, call)
        if attempt.ledger.processes is None:  # in awa.testing
            return await _ending_of(attempt, self._celery.run, call)
        # Receivers restore the headers, and may rely on having a process to themselves.
        try:
            report = await self._run_in_pool(job, call, None, partial(self._stop_waiting, job))
        except RuntimeGone:
            return RETURNED
        return _ending(attempt, report)

    async def _stop_waiting(self, job: Job[Any]) -> None:
        self.waiting.discard(_attempt_of(job))
        if self.threads is not None and job.should_stop():  # since it began to wait
            raise RuntimeGone("this worker is shutting down")

    @applies_timeout
    async def _report_end(self, job: Job[Any]) -> AttemptResult | None:
        """Run Celery's failure or revocation handling for a job that ended outside a worker."""
        try:
            ended = await self._client.get_job(job.args["job_id"])
        except NotFound:
            return None
        meta = celery_metadata(ended.metadata, ended.id, ended.created_at.timestamp())
        if ended.state not in (JobState.FAILED, JobState.CANCELLED) or TICK in meta:
            return None
        args = orjson.dumps(ended.args).decode()
        call = Call(ended.id, ended.kind, ended.queue, ended.priority, 1, args, meta)
        lost = partial(self._celery.lost, is_final=True)
        reporter = lost if ended.state is JobState.FAILED else self._celery.revoked
        report = await asyncio.to_thread(reporter, call, ended.errors[-1]["error"])
        report.effects.owner_id = ended.id
        return AttemptResult("completed", writes=report.effects)


def _attempt_of(job: Job[Any]) -> Attempt:
    return cast("RunningJob[Any]", job)._attempt


def _report_later(job: Job[Any]) -> Draft[Any] | None:
    """Return the job that reports a failure which the task's handler hasn't seen."""
    if isinstance(job, RunningJob) and job._attempt.why is not StopReason.DEADLINE:
        return None
    return Draft({"job_id": job.id}, kind=REPORT_END, queue=job.queue)


def _is_expired(attempt: Attempt, meta: Mapping[str, Any]) -> bool:
    if continues_after_shutdown(attempt.row.metadata or {}):  # only release 1.1.0 has set that
        return False
    if "expires_s" in meta:  # from a schedule of an older release
        return bool(time() > attempt.row.created_at_s + meta["expires_s"])
    return "expires" in meta and time() > time_of(meta["expires"]).timestamp()


async def _ending_of(attempt: Attempt, report: Callable[..., Report], *args: Any) -> AttemptResult:
    """Run code of the application that decides how an attempt ends."""
    return _ending(attempt, await asyncio.to_thread(report, *args))


def _ending(attempt: Attempt, report: Report) -> AttemptResult:
    outcome, effects, error, delay_s, meta, value = report
    if meta is not None:
        attempt.add_metadata({KEY: meta})
    if outcome == "retried" and attempt.row.attempt + 1 >= attempt.row.max_attempts:
        outcome = "snoozed"  # Celery counts the retries, so they must not use up the attempts
    problem = None
    if error is not None and outcome != "cancelled":
        problem = type(error["kind"], (Exception,), {"__module__": "builtins"})(error["error"])
        problem.__cause__ = RemoteTraceback(error.get("traceback", ""))
    writes = None if effects.is_empty() else effects
    return AttemptResult(outcome, delay_s, error, exception=problem, value=value, writes=writes)
