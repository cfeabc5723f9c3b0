"""The client whose worker runs a Celery application.

Each Celery task is an async task of that client. Its handler decides whether the task starts, runs
it in the process pool, and ends the attempt with the effects that the task has recorded.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from datetime import datetime
from functools import partial
from time import monotonic, time
from types import SimpleNamespace
from typing import Any, Final, cast

import orjson

from awa.apps.client.client import AsyncClient
from awa.apps.worker.attempt import RETURNED, Attempt, AttemptResult, StopReason
from awa.apps.worker.exceptions import ProcessDied, RemoteTraceback
from awa.apps.worker.job import RunningJob
from awa.apps.worker.options import queue_options
from awa.contrib.celery import process
from awa.contrib.celery.database import database_url
from awa.contrib.celery.effects import JOIN_CHORD, REPORT_END
from awa.contrib.celery.gates import RateLimit, Revocations, Starts, own_of
from awa.contrib.celery.internals.application import Application, Limits
from awa.contrib.celery.internals.tracing import Call, Report
from awa.contrib.celery.messages import BODY, KEY, own_metadata
from awa.core.checks import APP_DEFAULT
from awa.core.db import run
from awa.core.db.errors import RuntimeGone
from awa.core.errors import NotFound, ValidationError, invalid_field
from awa.core.job import JOB_COLUMNS, Job
from awa.core.logs import Log
from awa.core.outcome import Snooze
from awa.core.prepare import Draft
from awa.core.states import JobState
from awa.core.task import Tasks
from awa.cron.schedule import make_schedule
from awa.monitoring.celery_findings import DIFFERENCES

# With a backlog, jobs are claimed and ended in larger sets than native ones, because each set
# needs more statements.
CLAIM_AHEAD_S: Final = 0.1
FINISH_INTERVAL_S: Final = 0.04
_LOST_CAUSE: Final = "the worker is gone, and without acks_late a task isn't started again"
_NO_FIELDS: Final = dict.fromkeys(JOB_COLUMNS)
_SHARED_FIELDS: Final = ("id", "queue", "priority", "attempt", "max_attempts")

log = Log("awa.celery")


class CeleryClient(AsyncClient):
    """A client with the tasks and schedules of a Celery application."""

    def __init__(self, app: Any, native: AsyncClient | None = None) -> None:
        self._celery = celery = Application(app)
        self._prepare = partial(process.prepare, *_address_of(app))
        celery.load()
        name = celery.name if native is None or native.app == APP_DEFAULT else native.app
        settings = None if native is None else native._connector.given_settings
        super().__init__(database_url(celery.broker_url), app=name, settings=settings)
        if callable(self._connector.database):  # that of Django
            self._migrate_command = 'manage.py migrate, with "awa.contrib.django" in INSTALLED_APPS'
        if native is not None:
            self.tasks, self.hooks = native.tasks, native.hooks
            self.schedules.update(native.schedules)
        self._in_process = Tasks().add(dict, process.run, kind=KEY, executor="process")
        self._revocations = Revocations(self.connection)
        self._starts = Starts(self.connection)
        for kind in list(app.tasks):
            limits = celery.limits(kind)
            rate = RateLimit(limits.per_second) if limits.per_second else None
            handler = partial(self._handle, limits, rate)
            self.tasks.add(dict, handler, kind=kind, queue=limits.queue, on_failed=_report_later)
        queue = celery.limits("celery.chord").queue
        self.tasks.add(dict, self._join_chord, kind=JOIN_CHORD, queue=queue)
        self.tasks.add(dict, self._report_end, kind=REPORT_END, queue=queue)
        self._add_schedules()

    def _add_schedules(self) -> None:
        for name, times, job, expires_s in self._celery.periodic():
            own = job.options["metadata"][KEY]
            for header in ("id", "root_id", "eta", "origin"):
                own.pop(header, None)
            if expires_s is not None:
                own["expires_s"] = expires_s
            options = {name: value for name, value in job.options.items() if name != "run_at"}
            try:
                schedule = make_schedule(
                    " ".join(name.split())[:200],
                    times,
                    orjson.loads(job.args_json),
                    timezone=self._celery.timezone,
                    options=options,
                )
            except ValidationError as problem:
                raise invalid_field(f"beat_schedule[{name!r}]", problem.message) from problem
            self.schedules[schedule.name] = schedule

    def _complete_queues(self, given: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Add Celery's defaults to the queues of `awa worker run`."""
        names = sorted(self.tasks.queues() | self._celery.queues())
        queues = given or [{"queue": name} for name in names]
        return [{"max_workers": self._celery.concurrency, **queue} for queue in queues]

    async def start(
        self,
        queues: Iterable[Any] = (),
        *,
        max_workers: int | None = None,
        roles: Iterable[str] | None = None,
    ) -> None:
        """Start the worker, with a process for each slot, and log what differs from Celery."""
        options = queue_options(queues, max_workers)
        if options and not self.settings.process_pool_size:
            slots = max_workers or sum(one.max_workers for one in options)
            self.settings = replace(self.settings, process_pool_size=min(slots, 1000))
        if self._prepare not in self.tasks.process_setup:  # last, so that the log is set up
            self.tasks.process_setup.append(self._prepare)
        notes = [*self._celery.settings_without_effect(), *self._celery.notes]
        await asyncio.to_thread(self._celery.will_start)
        await super().start(options, max_workers=max_workers, roles=roles)
        if (worker := getattr(self._node, "worker", None)) is not None:
            worker.finisher.saturated_interval_s = FINISH_INTERVAL_S
            for loop in worker.queues.values():
                loop.slots.ahead_s = CLAIM_AHEAD_S
        async with self.connection() as conn:
            await run.count(conn, "celery/save_notes", {"app": self.app, "notes": notes})
        log.info("%s", DIFFERENCES)
        for note in notes:
            log.warning("Celery: %s", note)
        await asyncio.to_thread(self._celery.has_started)

    async def shutdown(self, timeout: float | None = None) -> int:  # noqa: ASYNC109
        """Stop the worker between Celery's two signals for that."""
        if self._node is None or self._request_stop is not None:
            return await super().shutdown(timeout)
        await asyncio.to_thread(self._celery.will_stop)
        handed_back = await super().shutdown(timeout)
        await asyncio.to_thread(self._celery.has_stopped)
        return handed_back

    async def _handle(self, limits: Limits, rate: RateLimit | None, job: Job[Any]) -> object:
        attempt = _attempt_of(job)
        row, celery = attempt.row, self._celery
        own = own_of(row)
        call = Call(row.job_id, row.kind, row.queue, row.priority, row.attempt, row.args, own)
        if row.errors and not limits.acks_late and await self._starts.is_interrupted(row):
            return await _ending_of(attempt, celery.lost, call, _LOST_CAUSE)
        if _is_expired(attempt, own):
            return await _ending_of(attempt, celery.revoked, call, "expired")
        if rate is not None and (back_s := await rate.wait()) is not None:
            return Snooze(back_s)
        # A job that was cancelled and runs again was retried by an operator.
        is_overruled = row.errors and row.errors[-1].get("kind") in ("Cancelled", "Revoked")
        if not is_overruled and await self._revocations.contain(attempt, own):
            return await _ending_of(attempt, celery.revoked, call, "revoked")
        if celery.announces:
            await asyncio.to_thread(celery.announce, call)
        return await self._run(job, call, limits)

    async def _run(self, job: Job[Any], call: Call, limits: Limits) -> AttemptResult:
        attempt, celery = _attempt_of(job), self._celery
        in_process: Any = attempt.ledger.run_in_process
        if in_process is None:  # in awa.testing
            return await _ending_of(attempt, celery.run, call)
        limit_s = (call.own.get("timelimit") or [None])[0] or limits.time_limit_s
        task = replace(self._in_process, timeout_s=limit_s) if limit_s else self._in_process
        # The process needs few of the job's fields, and sending the others would cost time.
        sent = SimpleNamespace(
            **_NO_FIELDS, is_cancelled=job.is_cancelled, should_stop=job.should_stop
        )
        vars(sent).update({name: getattr(job, name) for name in _SHARED_FIELDS})
        sent.kind, sent.args = KEY, tuple(call)
        begun_s: float | None = None

        async def begin() -> None:
            nonlocal begun_s
            if not (limits.acks_late or await self._starts.record(attempt)):
                raise RuntimeGone("this worker was declared dead")
            begun_s = monotonic()

        try:
            report = await in_process(attempt, task, sent, begin, kills=True)
        except RuntimeGone:
            return RETURNED
        except TimeoutError:
            if not begun_s:
                raise
            return await _ending_of(attempt, celery.timed_out, call, limit_s)
        except (ProcessDied, SystemExit, KeyboardInterrupt, asyncio.CancelledError) as problem:
            is_stopped = attempt.why is not None or isinstance(problem, asyncio.CancelledError)
            if is_stopped and not (
                attempt.why is StopReason.SHUTDOWN and begun_s and not limits.acks_late
            ):
                raise asyncio.CancelledError from None
            if not begun_s:
                raise
            cause = "the task outlasted the shutdown of its worker" if is_stopped else repr(problem)
            return await _ending_of(attempt, celery.lost, call, cause)
        if begun_s and not limits.per_second:
            self._starts.note_duration(call.kind, monotonic() - begun_s)
        return _ending(attempt, report.value)

    async def _join_chord(self, job: Job[Any]) -> AttemptResult:
        chord = job.args["group_id"], job.args["failed_id"], job.args[BODY]
        effects = await asyncio.to_thread(self._celery.join_chord, job.id, job.queue, *chord)
        return AttemptResult("completed", writes=effects)

    async def _report_end(self, job: Job[Any]) -> AttemptResult | None:
        """Do for a job that has ended outside of a worker what Celery does for its task."""
        try:
            ended = await self.get_job(job.args["job_id"])
        except NotFound:
            return None
        if ended.state not in (JobState.FAILED, JobState.CANCELLED):
            return None
        own = own_metadata(ended.metadata, ended.id, ended.created_at.timestamp())
        args = orjson.dumps(ended.args).decode()
        call = Call(ended.id, ended.kind, ended.queue, ended.priority, 1, args, own)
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


def _is_expired(attempt: Attempt, own: Mapping[str, Any]) -> bool:
    if "expires_s" in own:
        return bool(time() > attempt.row.created_at_s + own["expires_s"])
    return "expires" in own and time() > datetime.fromisoformat(own["expires"]).timestamp()


async def _ending_of(attempt: Attempt, report: Callable[..., Report], *args: Any) -> AttemptResult:
    """Run code of the application that decides how an attempt ends."""
    return _ending(attempt, await asyncio.to_thread(report, *args))


def _ending(attempt: Attempt, report: Report) -> AttemptResult:
    outcome, effects, error, delay_s, own, value = report
    if own is not None:
        attempt.changes = {**(attempt.changes or {}), KEY: own}
    if outcome == "retried" and attempt.row.attempt + 1 >= attempt.row.max_attempts:
        outcome = "snoozed"  # Celery counts the retries, so they must not use up the attempts
    problem = None
    if error is not None and outcome != "cancelled":
        problem = type(error["kind"], (Exception,), {"__module__": "builtins"})(error["error"])
        problem.__cause__ = RemoteTraceback(error.get("traceback", ""))
    writes = None if effects.is_empty() else effects
    return AttemptResult(outcome, delay_s, error, exception=problem, value=value, writes=writes)


def _address_of(app: object) -> tuple[str, str]:
    """Return a module and a name under which another process finds the application."""
    for name, module in list(sys.modules.items()):
        if module is not sys.modules["__main__"] and not name.startswith(("celery.", "kombu.")):
            for variable, value in list(getattr(module, "__dict__", {}).items()):
                if value is app:
                    return name, variable
    raise invalid_field(
        "app",
        "another process can't import the Celery application",
        hint="assign it to a variable of a module other than the main script",
    )
