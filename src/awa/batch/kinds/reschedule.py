"""The kind `reschedule`: give waiting jobs another due time."""

from typing import Any, ClassVar, Self

from pydantic import Field, model_validator
from pydantic_core import PydanticCustomError

from awa.batch.kinds.base import (
    Kind,
    Seconds,
    Spread,
    check_due_times,
    past_warnings,
    register,
    spread_field,
    spread_words,
)
from awa.batch.kinds.changes import DUE, Changes
from awa.batch.kinds.effects import SPREAD, Effect, values
from awa.core.query.filter import Moment
from awa.core.units.formatting import exact_span, with_zone


@register
class Reschedule(Kind):
    """The jobs run at another time. Available jobs are scheduled again."""

    name = "reschedule"
    changes = Changes("run_at", to=DUE)
    title = "Reschedule"
    summary = "Change when the waiting jobs of a search are due."
    python_help: ClassVar = {
        "shift_seconds": "Instead of `run_at`: delay each job by this much. It may be negative."
    }
    help_rank = 6
    verb = ("Reschedule", "Rescheduling", "rescheduled")
    icon = "clock"
    effect = Effect.TIMES
    after = values(
        run_at="coalesce(%(to_run_at)s::timestamptz,"
        " greatest(j.run_at, now()) + make_interval(secs => %(shift_s)s::float8))",
        **SPREAD,
    )
    sql = "reschedule"
    holds_by_default = True

    run_at: Moment | None = Field(
        default=None,
        title="New time",
        description="With a UTC offset, such as 2026-06-01T09:00:00Z.",
        examples=["2026-06-01T09:00:00Z"],
    )
    shift_seconds: Seconds | None = Field(
        default=None,
        title="Or delay by (seconds)",
        description="Negative for earlier. Jobs that are due already are delayed from now on.",
    )
    spread_seconds: Spread | None = spread_field("Leave it empty to run all jobs at the same time.")

    @model_validator(mode="after")
    def _one_time(self) -> Self:
        if (self.run_at is None) == (self.shift_seconds is None):
            raise PydanticCustomError(
                "awa_bounds", "expected either run_at or shift_seconds", {"field": "run_at"}
            )
        check_due_times(self.run_at, self.spread_seconds)
        return self

    def warnings(self) -> list[str]:
        return past_warnings(self.run_at, self.spread_seconds)

    def params(self) -> dict[str, Any]:
        return {
            "to_run_at": self.run_at,
            "shift_s": self.shift_seconds,
            "spread_s": self.spread_seconds,
        }

    def target(self) -> str:
        if self.run_at is not None:
            when = f"to run at {with_zone(self.run_at)}"
        elif not self.shift_seconds:
            when = "to run when due"
        else:
            shift_s = self.shift_seconds
            when = f"to run {exact_span(abs(shift_s))} {'later' if shift_s > 0 else 'earlier'}"
        return when + spread_words(self.spread_seconds)
