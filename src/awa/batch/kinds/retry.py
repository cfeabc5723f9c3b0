"""The kind `retry`: give ended jobs another attempt."""

from typing import Any, ClassVar

from pydantic import Field

from awa.batch.kinds.base import (
    Kind,
    MaxAttempts,
    Priority,
    QueueName,
    Read,
    Sentences,
    Spread,
    register,
    spread_field,
    spread_words,
)
from awa.batch.kinds.changes import DUE, Changes
from awa.batch.kinds.effects import RELOCATED, SPREAD, Effect, values
from awa.batch.kinds.sources import RETRIABLE, RETRIABLE_OR_AVAILABLE, JobSource
from awa.core.query.finding import variants
from awa.core.states import JobState
from awa.core.units.formatting import exact_span, quantity


async def retry_warnings(read: Read) -> list[str]:
    """Warn if the matching jobs have several causes or variants."""
    jobs = await read("kinds/last_errors")
    errors = variants.errors_in(jobs, jobs[0]["total"] if jobs else 0)
    return variants.warning(errors, is_one_cause=len({job["fingerprint"] for job in jobs}) == 1)


def route_words(queue: str | None, priority: int | None) -> list[str]:
    """Return "in slow" and "with priority 4", for the values that a retry sets."""
    words = []
    if queue is not None:
        words.append(f"in {queue}")
    if priority is not None:
        words.append(f"with priority {priority}")
    return words


@register
class Retry(Kind):
    """Failed jobs run again, and retryable ones run now. Dead letters are skipped, and so are
    cancelled jobs unless the search names that state, their IDs or their operation.
    """

    name = "retry"
    changes = Changes("queue", "priority", "attempt", "max_attempts", "run_at", to=DUE)
    title = "Retry"
    summary = "Retry the failed jobs of a search."
    python_help: ClassVar = {
        "available": "Also include jobs whose retry is already due.",
        "priority": "The jobs' new priority. It needs `queue` or `preview`, because on its own it "
        "could also mean the priority of the operation.",
    }
    command_note = "Offers its dead letters too."
    command_details = (
        "Failed jobs run again, and retryable ones run now. Cancelled jobs are skipped unless the "
        "search names that state, their IDs or their operation."
    )
    help_rank = 1
    verb = ("Retry", "Retrying", "retried")
    icon = "retry"
    effect = Effect.RERUNS
    after = values(
        state="'available'",
        run_at="now()",
        max_attempts="greatest(coalesce(%(to_max_attempts)s::int, j.max_attempts), j.attempt + 1)",
        **RELOCATED,
        **SPREAD,
    )
    sql = "retry"
    eligible = frozenset({JobState.FAILED, JobState.CANCELLED, JobState.RETRYABLE})
    source = RETRIABLE
    has_noops = False
    expects_conflicts = True
    for_dead_letters = "retry_from_dlq"
    offers_dead_letters = True
    descendants = "revived"
    relatives: ClassVar[Sentences] = {
        "failed": "The selected workflows continue from their journals. Before that, {failed} that "
        "didn't complete will run again.",
        "expired": "The time in `expires` has passed for {expired} of the selected workflows. "
        "Running them again removes that limit.",
        "overtaken": "This also retries {overtaken} that a later job of the same kind and "
        "concurrency key has overtaken. If their order matters, retry only the other children.",
        "letters": "The dead letter queue has {letters} of the selected workflows. A dead letter "
        "stays failed, so its workflow would see the failure again. Retry it first: "
        "{retry_letters}",
    }

    max_attempts: MaxAttempts | None = Field(
        default=None,
        title="New maximum number of attempts",
        description="Each job gets at least one more attempt.",
        examples=[5],
    )
    spread_seconds: Spread | None = spread_field("Leave it empty to retry all jobs at once.")
    queue: QueueName | None = Field(
        default=None, title="New queue", description="By default, unchanged."
    )
    priority: Priority | None = Field(
        default=None,
        title="New priority",
        description="By default, unchanged.",
    )
    available: bool | None = Field(
        default=None,
        title="Jobs that are already due",
        description="Retryable jobs become available when they are due, even in a paused queue.",
        json_schema_extra={
            "oneOf": [
                {"const": False, "title": "Leave them as they are"},
                {"const": True, "title": "Include them"},
            ]
        },
    )

    @property
    def moves_jobs(self) -> bool:
        """True if the jobs get a new queue or priority."""
        return self.queue is not None or self.priority is not None

    @property
    def states(self) -> frozenset[JobState]:
        return self.eligible | {JobState.AVAILABLE} if self.available else self.eligible

    @property
    def jobs(self) -> JobSource:
        return RETRIABLE_OR_AVAILABLE if self.available else self.source

    def params(self) -> dict[str, Any]:
        return {
            "to_max_attempts": self.max_attempts,
            "to_queue": self.queue,
            "to_priority": self.priority,
            "spread_s": self.spread_seconds,
            # A selected job that has become due since the scan must not stay in its old queue.
            "available": bool(self.available) or self.moves_jobs,
        }

    async def findings(self, read: Read) -> list[str]:
        return await retry_warnings(read)

    def target(self) -> str:
        words = route_words(self.queue, self.priority)
        if self.max_attempts is not None:
            conjunction = "with" if self.priority is None else "and"
            words.append(f"{conjunction} at most {quantity(self.max_attempts, 'attempt')}")
        if self.spread_seconds and not words:
            return f"over a period of {exact_span(self.spread_seconds)}"
        return " ".join(words) + spread_words(self.spread_seconds)
