"""The actions of rules. Their SQL, their forms and the API schema are derived from this file.

After a change, `make schema` renews the SQL.
"""

from dataclasses import dataclass
from typing import Annotated, Any, ClassVar, Final, Self, TypeAlias

from pydantic import Field, model_validator
from pydantic_core import PydanticCustomError

from awa.batch import KINDS, Effect, Kind
from awa.core.pydantic_errors import checked_by
from awa.core.query.rule_values import PER_EXAMPLES, check_cost, check_per
from awa.core.units.formatting import rate_words

# `awa.check_rule_spec` has this limit for a rate without a cost.
LIMIT_MAX_JOBS: Final = 1_000_000
LIMIT_MAX_COST: Final = 10**15

Input: TypeAlias = tuple[str, str, str]
"""The name, the label and the hint of a field in a form."""
Per = Annotated[str, checked_by(check_per)]


class Holding(Kind):
    """An action that holds jobs instead of changing them."""

    effect = Effect.TIMES


class Hold(Holding):
    """The jobs don't start. They run in their original order when the rule ends."""

    name: ClassVar[str] = "hold"
    title = "Hold"
    verb = ("Hold", "Holding", "held")
    icon = "pause"

    def target(self) -> str:
        return ""


class Admitting(Holding):
    """An action that lets some jobs start and holds the others. Its numbers can be changed."""

    without_value: ClassVar[str]
    """The rule's effect on the jobs that have no value for `per`."""

    per: Per | None = None
    observe: bool | None = None

    def target(self) -> str:
        per = f" per {self.per}" if self.per else ""
        return f"{self.restriction()}{per}{', only observing' if self.observe else ''}"

    def restriction(self) -> str:
        """Return `target` without `per` and `observe`."""
        raise NotImplementedError


class Limit(Admitting):
    """Only so many of the jobs run at once, or start per period. Other jobs pass them."""

    name: ClassVar[str] = "limit"
    title = "Limit"
    verb = ("Limit", "Limiting", "limited")
    icon = "clock"
    without_value = "They all share one limit."

    max_running: Annotated[int, Field(ge=1, le=LIMIT_MAX_JOBS)] | None = None
    rate_limit: Annotated[int, Field(ge=1, le=LIMIT_MAX_COST)] | None = None
    rate_period_seconds: Annotated[float, Field(ge=0.1, le=86_400)] | None = None
    cost: Annotated[str, checked_by(check_cost)] | None = None

    @model_validator(mode="after")
    def _limits_something(self) -> Self:
        if self.rate_limit is None and (self.max_running is None or self.rate_period_seconds):
            field = "rate_limit" if self.max_running else "max_running"
            raise PydanticCustomError(
                "awa_bounds",
                "expected max_running, or rate_limit with rate_period_seconds",
                {"field": field},
            )
        return self

    @model_validator(mode="after")
    def _rate_fits_cost(self) -> Self:
        if self.cost and self.rate_limit is None:
            problem = "requires a rate, because max_running counts jobs"
            raise PydanticCustomError("awa_bounds", problem, {"field": "cost"})
        if not self.cost and (self.rate_limit or 0) > LIMIT_MAX_JOBS:
            problem = "must be at most 1,000,000, unless the limit has a cost"
            raise PydanticCustomError("awa_bounds", problem, {"field": "rate_limit"})
        return self

    def to_json(self) -> dict[str, Any]:
        """Return the spec. As for a queue, a rate is per second unless it has a period."""
        return ({"rate_period_seconds": 1.0} if self.rate_limit else {}) | super().to_json()

    def restriction(self) -> str:
        limits = [f"{self.max_running:,} at once"] if self.max_running else []
        if self.rate_limit:
            rate = rate_words(self.rate_limit, self.rate_period_seconds or 1.0)
            limits.append(f"{rate} of {self.cost}" if self.cost else rate)
        return f"to {' and '.join(limits)}"


class Fair(Admitting):
    """Other jobs pass the jobs of a tenant that floods the queue. No slot stays idle."""

    name: ClassVar[str] = "fair"
    title = "Fair"
    verb = ("Run", "Running", "run")
    icon = "priority"
    without_value = "They all count as one tenant, so none of them passes another."

    per: Per

    def restriction(self) -> str:
        return "fairly"


class Breaker(Admitting):
    """The jobs are held while their attempts fail, and released when a probe succeeds. A failed
    probe runs again, even with max_attempts=1.
    """

    name: ClassVar[str] = "breaker"
    title = "Circuit breaker"
    verb = ("Protect", "Protecting", "protected")
    icon = "retry"
    without_value = "They all share one breaker, which holds all of them when it opens."

    failure_rate: Annotated[float, Field(ge=0.01, le=1)] | None = None
    min_attempts: Annotated[int, Field(ge=1, le=10_000)] | None = None
    max_open_seconds: Annotated[float, Field(ge=1, le=366 * 86_400)] | None = None

    def restriction(self) -> str:
        return "with a circuit breaker"


@dataclass(frozen=True, slots=True, kw_only=True)
class Action:
    """The effect of a rule on its jobs."""

    spec: type[Kind]
    """Its name, wording and fields: a kind of batch operation, or a subclass of `Holding`."""
    example: str
    """A valid spec, for the error of `awa.create_rule`."""
    command_help: str | None
    """The help of `awa rule NAME`, which gets an option for each input. None if `cli.py` has it."""
    button: str | None = None
    """The label of the button that creates the rule, if the verb and "these jobs" won't do."""
    rank: int = 3
    """Of the rules that match a job, the lowest rank applies. If it admits jobs, all of them do."""
    change: str | None = None
    """For a kind, the SQL call that changes the locked `$jobs` according to the jsonb `$spec`."""
    is_done: str | None = None
    """The SQL condition for a job `j` that needs no change. It must be true after the change."""
    stops_all: bool = False
    """True if none of the jobs is meant to run, so that a preview offers to cancel running ones."""
    is_watched: bool = False
    """True if the rule applies only to the values that the leader puts into `awa.rule_values`."""
    needs: tuple[str, ...] = ()
    """The optional fields of which a spec needs at least one."""
    left_out: tuple[str, ...] = ()
    """The fields of the kind that only operations accept."""
    form: tuple[Input, ...] = ()
    """The inputs, if they differ from the titles and descriptions of the fields."""

    @property
    def fields(self) -> list[str]:
        """The names that a spec may have."""
        return [name for name in self.spec.model_fields if name not in self.left_out]

    @property
    def inputs(self) -> tuple[Input, ...]:
        """The values that the console and a derived command ask for."""
        fields = self.spec.model_fields
        return self.form or tuple(
            (name, fields[name].title or name, fields[name].description or "")
            for name in self.fields
        )


_PER: Final = ("per", "Separately for each", f"Optional: {PER_EXAMPLES}.")
_OBSERVE: Final = ("observe", "Only report what the rule would do", "")
_RELOCATE: Final = "awa.relocate($jobs, $spec ->> 'queue', ($spec ->> 'priority')::int)"
_HAS_PRIORITY: Final = "j.priority = ($spec ->> 'priority')::smallint"

_ACTIONS: Final = (
    Action(
        spec=Hold,
        stops_all=True,
        example="{}",
        command_help="Keep matching jobs from starting. They run when the rule ends.",
        rank=2,
    ),
    Action(
        spec=Limit,
        example='{"max_running": 2} or {"rate_limit": 100, "rate_period_seconds": 60}',
        command_help=None,
        rank=6,
        needs=("max_running", "rate_limit"),
        form=(
            ("max_running", "Jobs that may run at once", "Over all workers."),
            ("rate", "Jobs that may start", "Such as 100/min or 5/s."),
            ("cost", "Cost of each job", "Optional: such as arg:tokens. The rate limits its sum."),
            _PER,
            _OBSERVE,
        ),
    ),
    Action(
        spec=Fair,
        example='{"per": "tag:tenant"}',
        command_help=None,
        button="Share the slots fairly",
        rank=5,
        is_watched=True,
        form=(("per", "Value that names a tenant", f"Such as {PER_EXAMPLES}."), _OBSERVE),
    ),
    Action(
        spec=Breaker,
        example='{}, with an optional "per", "failure_rate", "min_attempts" and "max_open_seconds"',
        command_help=None,
        button="Add the circuit breaker",
        rank=4,
        is_watched=True,
        form=(
            _PER,
            ("failure_rate", "Share of failures that opens it", "Default: 0.5, half of them."),
            ("min_attempts", "Fewest attempts that open it", "Default: five failures in a row."),
            ("max_open_seconds", "Seconds until jobs use attempts again", "Default: 86400, a day."),
            _OBSERVE,
        ),
    ),
    Action(
        spec=KINDS["move_queue"],
        example='{"queue": "slow"}, with an optional "priority"',
        command_help=None,
        change=_RELOCATE,
        is_done=f"j.queue = $spec ->> 'queue' AND ({_HAS_PRIORITY}) IS NOT FALSE",
        form=(
            ("queue", "New queue", "An existing or a new queue."),
            (
                "priority",
                "New priority",
                "1 (first) to 4. Leave it empty to keep each job's priority.",
            ),
        ),
    ),
    Action(
        spec=KINDS["set_priority"],
        example='{"priority": 4}',
        command_help=None,
        button="Change the priority of these jobs",
        change=_RELOCATE,
        is_done=_HAS_PRIORITY,
        form=(("priority", "New priority", "1 (first) to 4."),),
    ),
    Action(
        spec=KINDS["cancel"],
        stops_all=True,
        example='{}, with an optional "reason"',
        command_help="Cancel matching jobs before they start. To stop a rule, use `awa rule end`.",
        rank=1,
        change="awa.cancel_many($jobs,"
        " coalesce($spec ->> 'reason', 'cancelled by rule ' || p_rule))",
        left_out=("running",),
        form=(("reason", "Error", "Stored with each job."),),
    ),
)
DEFINITIONS: Final = {action.spec.name: action for action in _ACTIONS}
