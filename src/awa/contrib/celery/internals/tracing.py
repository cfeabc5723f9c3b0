"""Run a task with Celery's own tracer, and report failures with its own `Request`."""

import os
import threading
from collections.abc import Callable
from contextlib import nullcontext
from functools import cached_property
from time import monotonic
from types import SimpleNamespace
from typing import Any

import orjson
from billiard.einfo import ExceptionInfo
from celery import VERSION, signals, states
from celery.app import trace
from celery.exceptions import (
    Reject,
    Retry,
    TaskPredicate,
    TimeLimitExceeded,
    WorkerLostError,
)
from celery.worker.request import Request
from kombu import serialization
from kombu.utils import json as kombu_json
from kombu.utils.imports import symbol_by_name

from awa.contrib.celery import effects
from awa.contrib.celery.database import database_of, is_ours, outside_transactions
from awa.contrib.celery.effects import Effects, Running
from awa.contrib.celery.internals import hooks, last_part
from awa.contrib.celery.internals.control import requested_signal
from awa.contrib.celery.internals.differences import NO_BATCHES, is_batched
from awa.contrib.celery.internals.hooks import call_hook
from awa.contrib.celery.internals.interrupts import TimedOut, interruptible
from awa.contrib.celery.internals.reports import Call, Report, error_of, failed, report_of
from awa.contrib.celery.internals.reprs import reprs_of
from awa.contrib.celery.internals.steps import HostedWorker
from awa.contrib.celery.messages import DEFAULT_HEADERS, body_of, delivery_of, headers_of
from awa.core.engine.working.finish import AttemptError
from awa.core.interpreter.cycles import frames_of, free_unused
from awa.core.logs import Log
from awa.core.support.objects import replaced

log = Log("awa.celery")


@signals.after_task_publish.connect
def _note_retry(headers: Any = None, **_: Any) -> None:
    attempt = effects.RUNNING.get()
    if attempt is not None and headers and headers.get("id") == attempt.task_id:
        attempt.has_retried |= headers.get("retries", 0) > attempt.retries


class Tracer:
    """Runs the tasks of an application for Celery's worker object."""

    def __init__(self, app: Any, worker: Any) -> None:
        self.app = app
        self._worker = worker
        self.broker_url = app.conf.broker_read_url
        self.is_in_process = False  # of the pool
        self._tracers: dict[str, Any] = {}
        self._has_methods: dict[str, bool] = {}
        self._building = threading.Lock()

    @property
    def worker(self) -> Any:
        """Celery's worker object. It is created late, because that sends signals."""
        if self._worker is None:
            self._worker = HostedWorker(self.app)
        return self._worker

    @property
    def hostname(self) -> str:
        """The node name of the worker."""
        return str(self.worker.hostname)

    @cached_property
    def _publishes_elsewhere(self) -> bool:
        read = self.broker_url
        write = self.app.conf.broker_write_url
        return not (is_ours(write) and database_of(read).is_same(database_of(write)))

    def running(self, job_id: int, queue: str) -> Running:
        """Return a new attempt of a job."""
        database = database_of(self.broker_url)
        elsewhere = self._publishes_elsewhere
        return Running(database, Effects(queue), job_id, publishes_elsewhere=elsewhere)

    def _running(self, call: Call) -> Running:
        attempt = self.running(call.job_id, call.queue)
        attempt.task_id = call.meta["id"]
        attempt.retries = call.meta.get("retries", 0)
        attempt.group_id = call.meta.get("group")
        attempt.is_probe = call.is_probe
        attempt.claim = call.claim
        attempt.effects.is_repeated = call.attempt > 1
        return attempt

    def _note_hooks(self, attempt: Running, task: Any, errbacks: object, *more: Any) -> None:
        """Keep Celery's order if the application could observe it. `more` are further signals."""
        if task.name not in self._has_methods:
            self._has_methods[task.name] = hooks.has_methods(task)
        sent = (*hooks.RUN_SIGNALS, *more)
        if errbacks or self._has_methods[task.name] or hooks.has_receivers(task, sent):
            hooks.store_before_hooks(attempt, task.backend)

    @cached_property
    def _has_publish_hooks(self) -> bool:
        return last_part.has_publish_hooks(self.app)

    @cached_property
    def _accept(self) -> Any:
        return serialization.prepare_accept_content(self.app.conf.accept_content)

    def run(self, call: Call) -> Report:
        """Run a task in this thread."""
        attempt = self._running(call)
        report = self._trace(call, attempt)
        attempt.cause = None  # its traceback refers to the attempt
        free_unused(attempt.frames)
        return report

    def _trace(self, call: Call, attempt: Running) -> Report:
        task = self.app.tasks[call.kind]
        with effects.running(attempt):
            try:
                if call.kind not in self._tracers and is_batched(task):
                    raise NotImplementedError(NO_BATCHES)
                args, kwargs, canvas = body_of(call.args_json, call.meta, self._loads, task.run)
            except Exception as problem:
                task.backend.mark_as_failure(call.meta["id"], problem)
                return Report("failed", attempt.effects, error_of(problem))
            request = self._headers(call, args, kwargs) | canvas | self._delivery(call)
            request["args"] = args
            request["kwargs"] = kwargs
            attempt.is_recording = False
            self._note_hooks(attempt, task, canvas["errbacks"])
            if last_part.is_part(canvas) and (attempt.has_hooks or self._has_publish_hooks):
                hooks.store_before_hooks(attempt, task.backend)
                attempt.headers = last_part.custom_headers(call.meta)
            custom_request = self._accepted(call) if task.Request != hooks.USUAL_REQUEST else None
            tracer = self._tracers.get(call.kind) or self._build(task)
            # Celery's other pools have no time limits.
            limits = (
                self._limits(task, request, custom_request) if self.is_in_process else nullcontext()
            )
            if not attempt.has_hooks:  # then the function is all that they have to interrupt
                attempt.limits, limits = limits, nullcontext()
            try:
                with limits:
                    value, info, runtime, value_repr = tracer(request["id"], args, kwargs, request)
            except Exception as problem:
                return self._escaped(call, attempt, problem)
            if info is not None and info.state == states.REJECTED:
                return self._rejected(call, attempt, value, info.retval)
            if custom_request is not None:
                ended = (1, value, runtime) if info else (0, value_repr, runtime)
                # Celery ignores an override of `on_success`.
                call_hook(Request.on_success, custom_request, ended)
        is_kept = not (task.ignore_result or request["ignore_result"])
        return report_of(call, attempt, info, value if is_kept else None)

    def _accepted(self, call: Call) -> Any:
        """Return the task's own `Request`, which Celery notifies of each start and end."""
        request = self._request(call, [])
        call_hook(request.on_accepted, os.getpid(), monotonic())
        return request

    def _limits(self, task: Any, request: dict[str, Any], custom_request: Any) -> Any:
        _, soft_s = request["timelimit"] or (None, None)
        soft_s = soft_s or task.soft_time_limit or self.worker.soft_time_limit
        hard_s = self._hard_limit(task, request["timelimit"])

        def on_soft() -> None:
            if custom_request is not None:
                call_hook(custom_request.on_timeout, True, soft_s)

        return interruptible(soft_s, hard_s, on_soft)

    def _hard_limit(self, task: Any, limits: Any) -> Any:
        return (limits and limits[0]) or task.time_limit or self.worker.time_limit

    def _store_timeout(self, task: Any, attempt: Running) -> None:
        """Store the failure at a hard time limit before this process sends `task_postrun`.

        The main process reports it afterwards, with all other hooks. A `Request` of the
        application may choose another outcome there.
        """
        request = task.request
        is_certain = task.Request == hooks.USUAL_REQUEST and not attempt.is_probe
        is_ignored = task.ignore_result or request.ignore_result
        is_kept = task.store_errors_even_if_ignored or not is_ignored
        if is_certain and is_kept and hooks.has_receivers(task, [signals.task_postrun]):
            problem = TimeLimitExceeded(self._hard_limit(task, request.timelimit))
            attempt.is_recording = True
            attempt.is_in_function = False
            call_hook(task.backend.mark_as_failure, request.id, problem)

    def announce(self, call: Call) -> None:
        """Send the signal `task_received`. Arguments that can't be read are reported by `run`."""
        try:
            request = self._request(call, [])
        except Exception:
            return
        signals.task_received.send(sender=self.worker.consumer, request=request)

    def revoked(self, call: Call, reason: str) -> Report:
        """Report that a task is revoked, terminated or expired."""
        is_terminated = reason == "terminated"
        is_expired = reason == "expired"
        attempt = self._running(call)
        signum = requested_signal(attempt.database, call.meta["id"]) if is_terminated else None

        def report() -> None:
            request = self._request(call, [])
            self._note_hooks(attempt, request.task, None, signals.task_revoked)
            request._announce_revoked(reason, is_terminated, signum, is_expired)

        hooks.report_outside(attempt, report)
        attempt.end_hooks()
        error = AttemptError(error=reason, kind="Expired" if is_expired else "Revoked")
        # Without its limit, so that an operator can retry the job.
        meta = {k: v for k, v in call.meta.items() if not k.startswith("expires")}
        return Report("cancelled", attempt.effects, error, meta=meta if is_expired else None)

    def timed_out(self, call: Call, limit_s: float) -> Report:
        """Report that a task's process was killed at its time limit."""
        error = AttemptError(
            error=f"killed at its time limit of {limit_s:g} s", kind="TimeLimitExceeded"
        )
        if call.is_probe:
            hooks.recall(probe := self._running(call))
            if not probe.has_succeeded:  # otherwise a hook has reached the limit
                return Report("retried", Effects(call.queue), error)

        def report(request: Any) -> None:
            has_returned = call_hook(request.on_timeout, False, limit_s)
            try:
                raise TimeLimitExceeded(limit_s)
            except TimeLimitExceeded as problem:
                info = ExceptionInfo()
                if not has_returned:  # so it hasn't decided whether the task runs again
                    request.on_failure(info, return_ok=True)
                if not has_returned or VERSION < (5, 6):  # Celery's pool causes this signal
                    call_of = {"args": request.args, "kwargs": request.kwargs}
                    cause = {"exception": problem, "traceback": info.traceback, "einfo": info}
                    signals.task_failure.send(request.task, task_id=request.id, **call_of, **cause)

        return self._report(call, error, report)

    def lost(self, call: Call, cause: str, *, is_final: bool = False) -> Report:
        """Report that a task's process or worker is gone. `is_final` rules out another attempt."""

        def report(request: Any) -> None:
            try:
                raise WorkerLostError(cause)
            except WorkerLostError as problem:
                if is_final:
                    options = {"request": request._context, "store_result": request.store_errors}
                    request.task.backend.mark_as_failure(request.id, problem, **options)
                else:
                    request.on_failure(ExceptionInfo(), return_ok=True)

        return self._report(call, {"error": cause, "kind": "WorkerLostError"}, report)

    def _escaped(self, call: Call, attempt: Running, problem: Exception) -> Report:
        """Report the error of a hook that Celery's tracer has passed on to the pool."""
        info = ExceptionInfo(internal=True)
        if isinstance(problem, Reject):
            return self._rejected(call, attempt, info, problem)
        log.error("a hook of the Celery task %s failed", call.kind, exc_info=problem)
        error = error_of(attempt.cause or problem)
        if not self.is_in_process:  # Celery's other pools don't notify the request
            return failed(call, attempt, error)
        return self._report(call, error, lambda request: request.on_failure(info), attempt)

    def _rejected(self, call: Call, attempt: Running, info: Any, reject: Any) -> Report:
        cause = reject.reason if isinstance(reject.reason, BaseException) else reject
        return self._report(
            call, error_of(cause), lambda request: request.on_failure(info, return_ok=True), attempt
        )

    def _report(
        self,
        call: Call,
        error: AttemptError,
        report: Callable[[Any], object],
        attempt: Running | None = None,
    ) -> Report:
        """Let Celery's `Request` decide whether a failed task is delivered again."""
        requeued: list[bool] = []
        is_gone = attempt is None
        attempt = attempt or self._running(call)

        def notify_request() -> None:
            request = self._request(call, requeued)
            self._note_hooks(attempt, request.task, request.errbacks)
            if is_gone and attempt.has_hooks and call.claim is not None:
                hooks.recall(attempt)
            report(request)

        hooks.report_outside(attempt, notify_request)
        return failed(call, attempt, error, again=any(requeued))

    def _request(self, call: Call, requeued: list[bool]) -> Any:
        task = self.app.tasks[call.kind]
        delivery = self._delivery(call)
        body = body_of(call.args_json, call.meta, self._loads, task.run)
        message = SimpleNamespace(headers=self._headers(call, *body[:2]), body=body, **delivery)
        request = symbol_by_name(task.Request)(
            message,
            on_reject=lambda _log, _errors, requeue: requeued.append(requeue),
            hostname=self.hostname,
            app=self.app,
            task=task,
            decoded=True,
        )
        request.acknowledged = not task.acks_late
        return request

    def _headers(self, call: Call, args: Any, kwargs: Any) -> dict[str, Any]:
        headers = headers_of(call.kind, call.meta)
        headers.pop("expires_s", None)
        for name in headers.keys() - DEFAULT_HEADERS.keys() | {"stamps"}:
            headers[name] = decoded_header(headers[name])
        return headers | reprs_of(self.app, args, kwargs, call.meta.get("_call", {}))

    def _delivery(self, call: Call) -> dict[str, Any]:
        properties = {"correlation_id": call.meta["id"], "reply_to": ""}
        for name, value in call.meta.get("_call", {}).get("properties", {}).items():
            properties[name] = decoded_header(value)
        return {
            "properties": properties,
            "correlation_id": properties["correlation_id"],
            "reply_to": "",
            "hostname": self.hostname,
            "is_eager": False,
            "delivery_info": delivery_of(call.meta, call.queue, call.attempt),
        }

    def _loads(self, data: Any, content_type: str, content_encoding: str) -> Any:
        return serialization.loads(data, content_type, content_encoding, accept=self._accept)

    def _build(self, task: Any) -> Any:
        with self._building:
            if task.name not in self._tracers:
                self._tracers[task.name] = self._new_tracer(task)
        return self._tracers[task.name]

    def forget_tracers(self) -> None:
        """Build the tracers again, because tasks may have been replaced."""
        self._tracers = {}
        self._has_methods = {}
        vars(self).pop("_has_publish_hooks", None)

    def _new_tracer(self, task: Any) -> Any:
        """Build Celery's tracer around a function that marks where the task's own code ends."""
        # `replace` raises Ignore, so an `atomic` around it would roll back the replacement.
        task.replace = outside_transactions()(task.replace)
        task.add_to_chord = outside_transactions()(task.add_to_chord)
        task.retry = hooks.noting_cause(task)
        has_custom = trace.task_has_custom
        function = task if has_custom(task, "__call__") else task.run

        def run(*args: Any, **kwargs: Any) -> Any:
            attempt = effects.RUNNING.get()
            assert attempt is not None
            attempt.is_in_function = True
            try:
                with attempt.limits:
                    value = function(*args, **kwargs)
            except TaskPredicate as decision:
                attempt.frames = frames_of(decision)
                raise
            except TimedOut:
                if attempt.retry is None:
                    self._store_timeout(task, attempt)
                raise
            except Exception as problem:
                attempt.cause = problem
                attempt.frames = frames_of(problem)
                if not attempt.is_probe:
                    raise
                raise Retry(exc=problem) from problem  # so that no hook or errback sees a failure
            finally:
                attempt.is_recording = True
                attempt.is_in_function = False
            if attempt.is_probe and attempt.retry is not None:  # so that its chain stops
                raise Retry(exc=attempt.cause)
            return value

        def has_other(task: Any, name: str) -> Any:
            return name != "__call__" and has_custom(task, name)

        with replaced(trace, "task_has_custom", has_other), replaced(task, "run", run):
            return trace.build_tracer(task.name, task, self.app.loader, self.hostname, app=self.app)


def decoded_header(value: Any) -> Any:
    """Return a header or property with the dates, UUIDs and the like that kombu has marked."""
    is_nested = value and isinstance(value, dict | list)
    return kombu_json.loads(orjson.dumps(value)) if is_nested else value
