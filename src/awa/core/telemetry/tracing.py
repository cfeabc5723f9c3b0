"""The hooks through which OpenTelemetry and Sentry trace inserts.

They apply to the whole process, because the bridges and Django insert jobs without a client.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any, Final, TypeAlias

from awa.core.options import Options

Producer: TypeAlias = Callable[[str, Sequence[Options], int], AbstractContextManager[Any]]

KEY: Final = "_awa_trace"  # of the trace context in a job's metadata
MESSAGE_ID: Final = "messaging.message.id"


def untraced(operation: str, options: Sequence[Options], jobs: int) -> nullcontext[None]:
    """Open no span."""
    return nullcontext()


step: Callable[[str], AbstractContextManager[Any]] = nullcontext  # around a step of a workflow
producer: Producer = untraced  # around an insert
_spans: Producer = untraced
_headers: Callable[[], dict[str, str]] | None = None


def use_spans(spans: Producer) -> None:
    """Open a span of OpenTelemetry around each insert."""
    global producer, _spans  # noqa: PLW0603
    _spans = spans
    producer = spans if _headers is None else _with_headers


def use_headers(headers: Callable[[], dict[str, str]]) -> None:
    """Add Sentry's headers to the trace context of each new job."""
    global producer, _headers  # noqa: PLW0603
    _headers = headers
    producer = _with_headers


@contextmanager
def _with_headers(operation: str, options: Sequence[Options], jobs: int) -> Iterator[Any]:
    with _spans(operation, options, jobs) as span:
        if _headers is not None and (headers := _headers()):
            for job in options:
                metadata = job.get("metadata", {})
                job["metadata"] = metadata | {KEY: context_in(metadata) | headers}
        yield span


def context_in(metadata: dict[str, Any]) -> dict[str, Any]:
    """Return the trace context of a job. Any program can write metadata."""
    stored = metadata.get(KEY)
    return stored if isinstance(stored, dict) else {}
