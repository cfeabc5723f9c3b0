"""Check and describe a rule. `definitions.py` has the actions."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final, Literal, Self, TypeAlias

from awa.batch import Kind
from awa.core.errors import FieldProblem, ValidationError, invalid_field, invalid_fields, suggestion
from awa.core.query.field import Trait
from awa.core.query.fields import FIELDS
from awa.core.query.filter import JobFilter, filter_values
from awa.core.query.paths import PATH_FIELDS, each_path
from awa.core.query.redaction.marks import refuse_marks
from awa.core.query.redaction.masking import Mask
from awa.core.query.rule_values import is_hidden, is_hidden_cost
from awa.core.query.searching import search_text
from awa.core.settings import Settings
from awa.core.units.formatting import exact_span, exact_time, with_zone
from awa.core.units.times import DURATION_EXAMPLES, InvalidTime, duration, read_time
from awa.rules.defining.definitions import DEFINITIONS, Admitting, Hold, Holding, Limit

Expiry: TypeAlias = datetime | timedelta | Literal["never"] | str | None
"""When a rule ends by itself. None means the default of its action."""

NEVER: Final = "never"
# Only for the actions that change jobs. The expiry of any other rule would release its jobs.
DEFAULT_LIFETIME: Final = timedelta(hours=24)
LIFETIME_MAX: Final = timedelta(days=365_250)
# Lists are short, because each claim compares its jobs with them. `awa.check_rule` has this limit.
LIST_MAX_COUNT: Final = 100

REFUSED_FIELDS: Final = {
    name: field.refusal or "isn't available in a rule"
    for name, field in FIELDS.items()
    if field.refusal or not (field.rule_type or Trait.OWN_MATCH in field.traits)
}


ACTIONS: Final = {name: action.spec for name, action in DEFINITIONS.items()}


def holds_jobs(action: str) -> bool:
    """Return whether an action holds jobs. The others change them."""
    return issubclass(ACTIONS.get(action, Holding), Holding)


def is_adjustable(action: str) -> bool:
    """Return whether the spec of an active rule with this action can be changed."""
    return issubclass(ACTIONS.get(action, Kind), Admitting)


def mask_of(settings: Settings | None) -> Mask:
    """Return the mask that decides which values a rule may name."""
    return Mask.of((settings or Settings.from_env()).masked_keys)


def parse_spec(action: object, spec: object) -> Kind:
    """Check an action and its spec. Raises ValidationError."""
    if not isinstance(action, str) or action not in ACTIONS:
        raise invalid_field("action", f"unknown action {action!r}; {suggestion(action, ACTIONS)}")
    checked = ACTIONS[action].parse({} if spec is None else spec)
    if getattr(checked, "running", None):
        raise invalid_field(
            "running",
            "a rule doesn't stop handlers that already run",
            hint='cancel them with the operation cancel and the spec {"running": true}',
        )
    return checked.model_copy(update=dict.fromkeys(DEFINITIONS[action].left_out))


@dataclass(frozen=True, slots=True)
class Rule:
    """The action and the filter of a rule."""

    spec: Kind
    filter: JobFilter

    @classmethod
    def parse(cls, action: object, spec: object, filter: Any) -> Self:
        """Check a request. Raises ValidationError."""
        checked = parse_spec(action, spec)
        job_filter = JobFilter.parse(filter)
        refuse_marks(job_filter.to_json())
        refused = [
            FieldProblem(name, f"{REFUSED_FIELDS[name]}; leave it out, or use an operation")
            for part in (job_filter, *job_filter.exclusions)
            for name in part.given()
            if name in REFUSED_FIELDS
        ]
        problem = f"a rule takes 1 to {LIST_MAX_COUNT} values, and no stored list; use an operation"
        for name in PATH_FIELDS:
            lists = [part for value in filter_values(job_filter, name) for part in each_path(value)]
            if any(not 0 < len(listed.get("values", ())) <= LIST_MAX_COUNT for listed in lists):
                refused.append(FieldProblem(name, problem))
        refused += [
            FieldProblem(name, "a rule can't depend on whether rules hold a job; use an operation")
            for name in ("ties", "ties_none")
            if "held" in (getattr(job_filter, name) or ())
        ]
        if job_filter.near_matches == "accept":
            problem = "a rule compares its values exactly; leave it out, or use an operation"
            refused.append(FieldProblem("near_matches", problem))
        if refused:
            raise invalid_fields("filter", refused)
        return cls(checked, job_filter)

    @property
    def description(self) -> str:
        """The rule as a command: "Hold jobs of the kind send_invoice"."""
        jobs = search_text.sentence(self.filter)
        return f"{self.spec.verbs.imperative} {jobs} {self.spec.target()}".rstrip()

    @property
    def is_divisible(self) -> bool:
        """Whether a fleet divides the rule's numbers. A value's jobs may all be in one database."""
        return isinstance(self.spec, Limit) and self.spec.per is None

    @property
    def button(self) -> str:
        """The label of the button that creates the rule."""
        if isinstance(self.spec, Admitting) and self.spec.observe:
            return "Observe these jobs"
        return DEFINITIONS[self.spec.name].button or f"{self.spec.verbs.imperative} these jobs"

    @property
    def lifetime(self) -> timedelta | None:
        """The time after which the rule expires by default. None means never."""
        return None if isinstance(self.spec, Holding) else DEFAULT_LIFETIME

    @property
    def without_leader(self) -> str:
        """A sentence about what the rule does while there is no maintenance leader."""
        if DEFINITIONS[self.spec.name].is_watched:
            return "The rule has no effect until a leader watches its jobs."
        return "Workers obey the rule, but only a leader applies it to the whole backlog."

    def check_value(self, settings: Settings | None) -> None:
        """Raise ValidationError if `per` or `cost` names a hidden field."""
        spec, mask = self.spec, mask_of(settings)
        hint = "use another field or a tag, or change AWA_MASKED_KEYS"
        if isinstance(spec, Admitting) and is_hidden(spec.per, mask):
            problem = "names a hidden field, which can't be the value of a rule"
            raise invalid_field("per", problem, hint=hint)
        if isinstance(spec, Limit) and spec.cost and is_hidden_cost(spec.cost, mask):
            problem = "names a hidden field, which can't be the cost of a rule"
            raise invalid_field("cost", problem, hint=hint)

    def check_scope(self, *, allow_all: bool) -> None:
        """Raise ValidationError if the rule applies to every job, unless that is meant."""
        if self.filter.is_empty() and not allow_all:
            raise invalid_field(
                "filter",
                "is empty; a rule without a filter applies to every job",
                hint="pass a filter, or confirm with allow_all=True (--all) that you mean all",
            )

    def warnings(self, now: datetime) -> list[str]:
        """Return what an operator must know about the filter."""
        warnings = []
        if self.filter.created_at_lt is not None and self.filter.created_at_lt <= now:
            warnings.append("No new job matches, because the filter limits the time of creation.")
        if (due := self.filter.run_at_lt) is not None:
            warnings.append(
                f"The time is fixed: no job that is due after {with_zone(due)} matches."
            )
        if self.filter.reads_args:
            fate = "held" if isinstance(self.spec, Hold) else "left alone"
            large = "" if self.filter.large_args else "are very large or "
            problem = "can't be read"
            if self.filter.args_match is not None:
                problem = "can't be compared with the filter, such as text instead of a number,"
            warnings.append(
                f"Jobs whose arguments {large}{problem} are {fate}. The rule lists them."
            )
        return warnings


def describe(row: Mapping[str, Any], *, is_divided: bool = False) -> str:
    """Return the description of a stored rule, whose limits a fleet may divide."""
    try:
        rule = Rule(parse_spec(row["action"], row["spec"]), JobFilter.parse(row["filter"]))
        return rule.description + (", divided among the databases" if is_divided else "")
    except ValidationError:  # written by a newer release, or with hidden values
        return f"{str(row['action']).replace('_', ' ').capitalize()}: jobs that match its filter"


def read_expiry(expiry: Expiry, default: timedelta | None = None) -> dict[str, Any]:
    """Return the parameters `expires_at` and `lifetime`, which are both None for "never"."""
    if isinstance(expiry, str):
        if expiry.strip().lower() == NEVER:
            return {"expires_at": None, "lifetime": None}
        expiry = duration(expiry) or expiry
    if isinstance(expiry, timedelta) and abs(expiry) > LIFETIME_MAX:
        raise invalid_field("expires_at", "is more than 1,000 years away", hint=f"use {NEVER}")
    if expiry is None or isinstance(expiry, timedelta):
        return {"expires_at": None, "lifetime": default if expiry is None else expiry}
    try:
        return {"expires_at": read_time(expiry), "lifetime": None}
    except InvalidTime as error:
        hint = f"{error.hint}, a duration such as {DURATION_EXAMPLES}, or {NEVER}"
        raise invalid_field("expires_at", error.problem, hint=hint) from None


def expiry_words(expiry: Expiry, default: timedelta | None = None) -> str:
    """Repeat an expiry without rounding it: "for 110 s", "until …" or "until you end it"."""
    given = read_expiry(expiry, default)
    if given["lifetime"] is not None:
        return f"for {exact_span(given['lifetime'].total_seconds())}"
    return f"until {exact_time(given['expires_at']) if given['expires_at'] else 'you end it'}"
