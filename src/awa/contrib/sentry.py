"""Report attempts to Sentry: as transactions in the trace of their request, and their errors."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from importlib import import_module
from typing import Any, Final

import pydantic_core
import sentry_sdk
from sentry_sdk.scope import add_global_event_processor

from awa.apps.client.blocking import Client
from awa.apps.client.client import AsyncClient
from awa.apps.worker.running.job import RunningJob
from awa.apps.worker.support.exceptions import error_in
from awa.core.job import Job
from awa.core.outcome import terminal_error_in
from awa.core.query.redaction.masking import Mask
from awa.core.tasks.task import CallNext, JobEvent
from awa.core.telemetry import tracing

# The SDK documents no way to build an event without sending it. Without these functions, a failure
# in the process pool is reported without its scope, and messages have no stack.
try:
    from sentry_sdk.serializer import serialize
    from sentry_sdk.utils import current_stacktrace, event_from_exception
except ImportError:
    _CAN_BUILD_EVENTS = False
else:
    _CAN_BUILD_EVENTS = True

_REPORTED: Final = "_awa_reported"
_EVENT: Final = "_awa_event"  # an attribute of an exception from the process pool
_OPERATION: Final = "queue.process"
# Each header with its name in a job's trace context, where OpenTelemetry has its own baggage.
_HEADERS: Final = {"sentry-trace": "sentry-trace", "baggage": "sentry-baggage"}
_FIELDS: Final = ("id", "kind", "queue", "priority", "attempt", "max_attempts", "tags")
_FROM_PROCESS: Final = (
    "exception",
    "breadcrumbs",
    "tags",
    "user",
    "extra",
    "contexts",
    "fingerprint",
)


def instrument(
    client: AsyncClient | Client, *, retries: bool = True, arguments: bool = False
) -> None:
    """Trace jobs in Sentry, and report the failed attempts of a client's worker.

    Call it in producers too, so that jobs continue their traces. A second call for the same client
    does nothing.

    Args:
        client: The client to instrument.
        retries: Whether to report attempts that will be retried. With False, only permanent
            failures are reported.
        arguments: Whether to include the job's arguments, masked as in the console.

    Raises:
        Conflict: If the client has already been started.
    """
    aio = client.aio if isinstance(client, Client) else client
    if any(isinstance(layer, _Reporter) for layer in aio.tasks.middleware):
        return
    reporter = _Reporter(aio, retries, arguments)
    for event in ("failed", "retried") if retries else ("failed",):
        aio.on(event)(reporter.ended)
    aio.tasks.middleware.insert(0, reporter)
    if _CAN_BUILD_EVENTS:
        aio.tasks.process_contexts.append(_in_process)
    tracing.use_headers(_trace_headers)
    add_global_event_processor(_filter_worker_log)


@dataclass(frozen=True, slots=True)
class _Reporter:
    client: AsyncClient
    retries: bool
    arguments: bool

    async def __call__(self, job: Job[Any], call_next: CallNext) -> object:
        """Give each attempt its own scope, so that its breadcrumbs and tags stay with it."""
        with sentry_sdk.isolation_scope() as scope:
            self._describe(scope, job)
            with _transaction(scope, job):
                try:
                    return await call_next(job)
                except Exception as raised:
                    if error_in(raised) is not None:
                        self._report(job, raised)
                        raise
                    decision = raised
            try:
                raise decision  # outside of the transaction, which would count it as a failure
            finally:
                del decision  # its traceback refers to this frame

    def _report(self, job: Job[Any], raised: Exception) -> None:
        if isinstance(job, RunningJob) and job._has_ended_at_timeout():
            return  # `ended` has reported that, and this late error counts for nothing
        is_final = terminal_error_in(raised) is not None or job.attempt >= job.max_attempts
        if (is_final or self.retries) and (problem := error_in(raised)) is not None:
            _capture(problem)

    async def ended(self, event: JobEvent) -> None:
        """Report what no handler raised, such as a missed deadline or unreadable arguments."""
        if event.error is None or getattr(event.exception, _REPORTED, False):
            return
        with sentry_sdk.isolation_scope() as scope:
            self._describe(scope, event.job)
            sentry_sdk.continue_trace(_headers_of(event.job))
            if event.exception is not None and event.error["kind"] != "DeadlineExceeded":
                _capture(event.exception)
                return
            scope.fingerprint = [event.job.kind, event.error["kind"]]
            sentry_sdk.capture_message(f"{event.error['kind']}: {event.error['error']}", "error")

    def _describe(self, scope: sentry_sdk.Scope, job: Job[Any]) -> None:
        def add_job(event: Any, hint: Any) -> Any:
            about = {name: getattr(job, name) for name in _FIELDS}
            if self.arguments:
                args = pydantic_core.to_jsonable_python(job.args, bytes_mode="base64", fallback=str)
                about["args"], _ = Mask.of(self.client.settings.masked_keys).value(args)
            event.setdefault("contexts", {})["job"] = about
            event.setdefault("transaction", job.kind)
            return event

        _start_scope(scope, job)
        scope.add_event_processor(add_job)


def _trace_headers() -> dict[str, str]:
    """Return the current trace, as it is stored with a new job."""
    if not sentry_sdk.get_client().is_active():
        return {}
    headers = {"sentry-trace": sentry_sdk.get_traceparent(), "baggage": sentry_sdk.get_baggage()}
    return {_HEADERS[name]: value for name, value in headers.items() if value}


def _headers_of(job: Job[Any]) -> dict[str, str]:
    stored = tracing.context_in(job.metadata)
    return {name: stored[key] for name, key in _HEADERS.items() if type(stored.get(key)) is str}


def _transaction(scope: sentry_sdk.Scope, job: Job[Any]) -> Any:
    """Start the transaction of an attempt. A job without a trace begins a new one."""
    about = {
        "messaging.system": "awa",
        "messaging.destination.name": job.queue,
        "messaging.message.id": str(job.id),
        "messaging.message.retry.count": job.attempt - 1,
    }
    sdk: Any = sentry_sdk
    if hasattr(sdk, "start_transaction"):  # version 2
        if not _streams_spans():
            return _start_transaction(scope, job, about)
        sdk = import_module("sentry_sdk.traces")
    sdk.new_trace()
    sdk.continue_trace(_headers_of(job))
    about |= {"sentry.op": _OPERATION, "sentry.segment.name.source": "task"}
    return sdk.start_span(name=job.kind, attributes=about, parent_span=None)


def _streams_spans() -> bool:
    """Return whether version 2 is in its stream mode, in which it drops transactions."""
    options = sentry_sdk.get_client().options
    experiments = options.get("_experiments") or {}
    return (options.get("trace_lifecycle") or experiments.get("trace_lifecycle")) == "stream"


def _start_transaction(scope: sentry_sdk.Scope, job: Job[Any], about: dict[str, Any]) -> Any:
    sdk: Any = sentry_sdk
    scope.set_new_propagation_context()
    started = sdk.continue_trace(_headers_of(job), op=_OPERATION, name=job.kind, source="task")
    started.set_status("ok")
    for name, value in about.items():
        started.set_data(name, value)
    return sdk.start_transaction(started)


def _start_scope(scope: sentry_sdk.Scope, job: Job[Any]) -> None:
    scope.clear_breadcrumbs()
    scope.set_tags({"job.id": job.id, "job.kind": job.kind, "job.queue": job.queue})
    scope.add_event_processor(_without_variables)


@contextmanager
def _in_process(job: Job[Any]) -> Iterator[None]:
    """Pass a failure's frames and scope to the worker, whose middleware may still catch it."""
    with sentry_sdk.isolation_scope() as scope:
        _start_scope(scope, job)
        sentry_sdk.continue_trace(_headers_of(job))
        try:
            yield
        except Exception as raised:
            problem = error_in(raised) or raised
            event: Any = scope.apply_to_event(_event_of(problem)[0], {}) or {}
            event.get("contexts", {}).pop("trace", None)  # the attempt's trace is in the worker
            vars(problem)[_EVENT] = serialize({k: event[k] for k in _FROM_PROCESS if k in event})
            raise


def _event_of(problem: BaseException) -> tuple[Any, Any]:
    return event_from_exception(problem, mechanism={"type": "awa", "handled": False})


def _capture(problem: BaseException) -> None:
    if not sentry_sdk.get_client().is_active():
        return
    if _CAN_BUILD_EVENTS:
        event, hint = _event_of(problem)
        event |= vars(problem).get(_EVENT, {})
        sentry_sdk.capture_event(event, hint)
    else:
        sentry_sdk.capture_exception(problem)
    vars(problem)[_REPORTED] = True


def _without_variables(event: Any, hint: Any) -> Any:
    """Remove local variables. They contain the job's arguments, which can't be masked there."""
    # The SDK would attach its stack, with variables, after all processors have run.
    needs_stack = not event.keys() & {"exception", "threads", "type"}
    if needs_stack and sentry_sdk.get_client().options["attach_stacktrace"]:
        stack = current_stacktrace() if _CAN_BUILD_EVENTS else {"frames": []}
        event["threads"] = {"values": [{"stacktrace": stack, "current": True}]}
    for part in "exception", "threads":
        for entry in event.get(part, {}).get("values", ()):
            for frame in (entry.get("stacktrace") or {}).get("frames", ()):
                frame.pop("vars", None)
    return event


def _filter_worker_log(event: Any, hint: Any) -> Any:
    """Drop the log's second report of a failure, and the variables of its other errors."""
    record = hint.get("log_record")
    if record is None or not record.name.startswith("awa."):
        return event
    is_failure = record.name == "awa.worker" and hasattr(record, "max_attempts")
    return None if is_failure else _without_variables(event, hint)
