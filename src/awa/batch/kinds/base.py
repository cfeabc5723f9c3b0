"""The base class of operation kinds. Everything that users see of a kind is derived from its class.

A kind is one class in a file of this package. Its fields are the spec of an operation, its class
attributes describe the kind, and an instance is the checked spec of one operation.
"""

from collections.abc import Awaitable, Callable, Mapping
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Annotated, Any, ClassVar, Final, Literal, NamedTuple, Self

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, ValidationInfo
from pydantic import ValidationError as PydanticError
from pydantic.fields import FieldInfo
from pydantic_core import PydanticCustomError

from awa.batch.kinds import other_states
from awa.batch.kinds.changes import Changes
from awa.batch.kinds.effects import Effect
from awa.batch.kinds.sources import UNDONE, UNDONE_EDITS, WAITING, JobSource
from awa.core.checks import check_max_attempts, check_priority, check_queue, check_tags
from awa.core.errors import FieldProblem, invalid_field, invalid_fields, suggestion
from awa.core.options import RUN_AT_FIRST, RUN_AT_LAST
from awa.core.pydantic_errors import checked_by, field_problems
from awa.core.query.filter import JobFilter
from awa.core.states import TERMINAL_STATES, WAITING_STATES, JobState
from awa.core.units.formatting import exact_span, quantity, with_zone

NO_UNDO: Final = "This can't be undone."
UNDO: Final = "undo"
_PRIORITY_CHOICES: Final = [
    {"const": 1, "title": "1 (first)"},
    {"const": 2, "title": "2 (default)"},
    {"const": 3, "title": "3"},
    {"const": 4, "title": "4 (last)"},
]

Read = Callable[..., Awaitable[list[dict[str, Any]]]]
"""Runs a statement about the jobs of a preview."""
Sentences = Mapping[str, str]
"""Sentences of a preview, by the count of `advice/relatives` that has to be above zero."""

QueueName = Annotated[str, checked_by(check_queue)]
Priority = Annotated[
    int, checked_by(check_priority), Field(json_schema_extra={"oneOf": _PRIORITY_CHOICES})
]


def split_list(value: object, info: ValidationInfo) -> object:
    """Split the text of a form. Other specs must contain a list."""
    if info.context is None or not isinstance(value, str):
        return value
    return [tag.strip() for tag in value.split(",") if tag.strip()]


MaxAttempts = Annotated[int, checked_by(check_max_attempts)]
Tags = Annotated[
    list[str],
    BeforeValidator(split_list),
    checked_by(check_tags),
    Field(
        min_length=1,
        title="Tags",
        description="Separated by commas.",
        examples=[["acme", "import"]],
    ),
]
SPREAD_MAX_S: Final = 366 * 86_400
Seconds = Annotated[float, Field(ge=-10 * SPREAD_MAX_S, le=10 * SPREAD_MAX_S)]
Spread = Annotated[float, Field(gt=0, le=SPREAD_MAX_S)]


def spread_field(description: str) -> Any:
    """Return the optional field `spread_seconds` of a spec."""
    title = "Seconds over which to distribute the jobs"
    return Field(default=None, title=title, description=description, examples=[600])


def spread_words(seconds: float | None) -> str:
    """Return ", spread over 10 min", or nothing."""
    return "" if seconds is None else f", spread over {exact_span(seconds)}"


def check_due_times(run_at: datetime | None, spread_s: float | None) -> None:
    """Raise an error for pydantic if a job would get a due time that Python can't represent."""
    latest = RUN_AT_LAST - timedelta(seconds=spread_s or 0)
    if run_at is not None and not RUN_AT_FIRST <= run_at <= latest:
        raise PydanticCustomError(
            "awa_bounds",
            "must lie between {first} and {last}, including the spread",
            {"field": "run_at", "first": str(RUN_AT_FIRST.date()), "last": str(RUN_AT_LAST.date())},
        )


def past_warnings(run_at: datetime | None, spread_s: float | None) -> list[str]:
    """Warn about a due time that has passed, unless it is so recent that it means "now"."""
    if run_at is None or datetime.now(UTC) - run_at < timedelta(minutes=1):
        return []
    when = f"from now on{spread_words(spread_s)}" if spread_s else "immediately"
    return [f"{with_zone(run_at)} is in the past, so the jobs become due {when}."]


class Verb(NamedTuple):
    """The forms of a kind's verb, such as "Move", "Moving" and "moved"."""

    imperative: str
    progressive: str
    participle: str

    @property
    def past(self) -> str:
        """The past tense, at the start of a sentence."""
        return "Gave" if self.imperative == "Give" else self.participle.capitalize()


class Kind(BaseModel):
    """Base class of all kinds. The docstring of a kind tells operators what happens to the jobs."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    name: ClassVar[str]
    title: ClassVar[str]
    """The label in the console."""
    summary: ClassVar[str | None] = None
    """The first sentence of the command's and the method's help. The default is the title."""
    command_note: ClassVar[str] = ""
    """A sentence after the summary that applies only to the command."""
    command_details: ClassVar[str] = ""
    """Replaces the docstring in the help of a command that can also take dead letters."""
    python_help: ClassVar[Mapping[str, str]] = {}
    """The help in `client.bulk` for fields whose title and description only suit a form."""
    command_name: ClassVar[str | None] = None
    """The command of `awa bulk`. The default is the name with hyphens."""
    help_rank: ClassVar[int] = 100
    """The help of `awa bulk` lists the lowest ranks first."""
    verb: ClassVar[tuple[str, str, str]]
    """The three forms of a `Verb`, such as "Move", "Moving" and "moved"."""
    timeline_phrase: ClassVar[str | None] = None
    """The change in the timeline, with `{}` for the jobs. The default uses the name as a verb."""
    icon: ClassVar[str]
    """The name of a picture in `awa.toolkit.console.render`."""
    effect: ClassVar[Effect] = Effect.NONE
    """What the kind does to its jobs. `consequences/table.py` says what that means for ties."""
    after: ClassVar[Mapping[str, str]] = {}
    """The values that a job has afterwards, as `effects.values` describes them."""
    sql: ClassVar[str]
    """The name of the kind's SQL in this folder.

    The statement with this name changes the jobs, and returns their old values for an undo.
    `unchanged_<name>` is true for jobs that have the target values already.
    """
    eligible: ClassVar[frozenset[JobState]] = WAITING_STATES
    """The states of the jobs that the kind can change."""
    on_request: ClassVar[Mapping[JobState, str]] = {}
    """Other states that it takes if the search names them, each with the field that this needs."""
    changes: ClassVar[Changes | None] = None
    """The job columns and states that it changes. With None, the runner assumes any change."""
    source: ClassVar[JobSource] = WAITING
    undoable: ClassVar[bool] = True
    """If false, every confirmation warns about it, and by default it needs the role admin."""
    erases_records: ClassVar[bool] = False
    """True if it also removes what is stored about the jobs, even if they no longer exist."""
    undo_summary: ClassVar[str] = "An undo restores the jobs that haven't changed since."
    undo_sql: ClassVar[str] = "undo"
    """The name of the statement that restores the jobs."""
    undo_source: ClassVar[JobSource] = UNDONE
    undo_verb: ClassVar[tuple[str, str, str]] = ("Restore", "Restoring", "restored")
    undo_target: ClassVar[str] = ""
    """What follows the undo's verb and the number of jobs."""
    undo_moves_jobs: ClassVar[bool] = True
    """False if restored jobs keep their place in the queue."""
    undo_acts_as: ClassVar[str | None] = None
    """The kind whose undo reverses an undo of this kind, if it is another one."""
    changes_args: ClassVar[bool] = False
    """If true, previews show the new arguments, and the server requires the role admin."""
    has_noops: ClassVar[bool] = True
    """False if every eligible job changes, so that there is no `unchanged_<name>`."""
    expects_conflicts: ClassVar[bool] = False
    """True if unique-key conflicts never make the operation fail."""
    leads_to_runs: ClassVar[bool] = True
    """False if no job runs afterwards, so that there is no trial and nothing to follow."""
    can_hold: ClassVar[bool] = True
    """False if the option `hold_jobs` is refused, because none of the jobs could start."""
    holds_by_default: ClassVar[bool] = False
    """True if starting a job unchanged would be wrong, so that `hold_jobs` is the default."""
    can_be_rule: ClassVar[bool] = False
    """True if the console proposes the rule with the same name, for jobs that arrive later."""
    for_dead_letters: ClassVar[str | None] = None
    """The kind that makes the same change to dead letters, if this one skips them."""
    offers_dead_letters: ClassVar[bool] = False
    """True if the command and the console go on to the preview of that kind by default."""
    descendants: ClassVar[Literal["cancelled", "revived"] | None] = None
    """What becomes of the descendants of a selected workflow."""
    relatives: ClassVar[Sentences] = {}
    """What a preview says about the relatives of selected workflows."""
    undo_relatives: ClassVar[Sentences] = {}
    """The same for the preview of an undo, by the counts of `advice/undone_relatives`."""

    def for_filter(self, job_filter: JobFilter) -> Self:
        """Return the spec for an operation with this filter. Few kinds depend on it."""
        return self

    def params(self) -> dict[str, Any]:
        """Return the parameters of the kind's SQL."""
        raise NotImplementedError

    def preview_params(self) -> dict[str, Any]:
        """Return the parameters of the statements that count and sample the jobs."""
        return self.params()

    def target(self) -> str:
        """Return what follows the verb and the number of jobs, such as "to escalations"."""
        raise NotImplementedError

    def result_target(self) -> str:
        """Return the `target` for sentences in the past tense."""
        return self.target()

    @property
    def states(self) -> frozenset[JobState]:
        """The states of the jobs that this operation changes."""
        return self.eligible

    @property
    def jobs(self) -> JobSource:
        """Where this operation finds its jobs."""
        return self.source

    @property
    def effects(self) -> Effect:
        """The effects of this operation."""
        return self.effect

    @property
    def verbs(self) -> Verb:
        """The verb of this operation."""
        return Verb(*self.verb)

    def warnings(self) -> list[str]:
        """Return what an operator must know before submitting."""
        return [] if self.undoable else [NO_UNDO]

    def advice_for(self, ineligible: Mapping[str, int]) -> str | None:
        """Return how this operation can take some of the jobs that it leaves out, by state."""
        return None

    async def findings(self, read: Read) -> list[str]:
        """Return the warnings that depend on the matching jobs."""
        return []

    @classmethod
    def is_for_admins(cls) -> bool:
        """Return whether the server requires the role admin."""
        return cls.changes_args or not cls.undoable

    @property
    def needs_admin(self) -> bool:
        """True if the server requires the role admin for this operation."""
        return self.is_for_admins()

    @property
    def statement(self) -> str:
        """The name of the statement that changes a chunk of jobs."""
        return f"kinds/{self.sql}"

    def to_json(self) -> dict[str, Any]:
        """Return the spec as it is stored, without the fields that were left out."""
        return self.model_dump(mode="json", exclude_none=True, by_alias=True)

    def command(self, jobs: int | None) -> str:
        """Return the operation as a command: "Move 47,000 jobs to escalations"."""
        return f"{self.verbs.imperative} {number_of_jobs(jobs)} {self.target()}".rstrip()

    def progress(self, jobs: int | None) -> str:
        """Return what is happening: "Moving 47,000 jobs to escalations"."""
        return f"{self.verbs.progressive} {number_of_jobs(jobs)} {self.target()}".rstrip()

    def result(self) -> str:
        """Return what becomes of the jobs: "moved to escalations"."""
        return f"{self.verbs.participle} {self.result_target()}".rstrip()

    def report(self, jobs: str) -> str:
        """Return what was done to `jobs`: "Moved 3 of 5 jobs to escalations"."""
        return f"{self.verbs.past} {jobs} {self.result_target()}".rstrip()

    @classmethod
    def spec_fields(cls) -> dict[str, FieldInfo]:
        """Return the fields by their name in a spec, which differs if a kind's attribute has it."""
        return {field.alias or name: field for name, field in cls.model_fields.items()}

    @classmethod
    def example(cls) -> dict[str, Any]:
        """Return a spec that shows every field that has an example."""
        fields = cls.spec_fields().items()
        return {name: field.examples[0] for name, field in fields if field.examples}

    @classmethod
    def parse(cls, spec: object) -> Self:
        """Check a spec. Raises `ValidationError` with a message for each invalid field."""
        if isinstance(spec, Mapping):
            return cls._checked(cls.model_validate, dict(spec))
        type_name = type(spec).__name__
        raise invalid_fields("spec", [FieldProblem("spec", f"expected an object, got {type_name}")])

    @classmethod
    def parse_form(cls, texts: Mapping[str, str]) -> Self:
        """Check a spec whose values are the texts of a form. Raises as `parse`."""
        validate = partial(cls.model_validate_strings, context={"form": True})
        return cls._checked(validate, dict(texts))

    @classmethod
    def _checked(cls, validate: Callable[[Any], Self], spec: dict[str, Any]) -> Self:
        try:
            return validate(spec)
        except PydanticError as error:
            show_values = not cls.changes_args  # arguments may be secrets
            problems = field_problems(error.errors(), cls.spec_fields(), show_values=show_values)
            raise invalid_fields("spec", problems) from None

    @classmethod
    def check_filter(cls, job_filter: JobFilter, states: frozenset[JobState] | None = None) -> None:
        """Raise `ValidationError` for a filter that no eligible job can match.

        `states` are the states of an operation; without them, any that the kind can change is
        allowed.
        """
        states = states or cls.eligible.union(cls.on_request)
        if (
            searched_state := job_filter.implied_state
        ) is not None and searched_state not in states:
            allowed = ", ".join(state for state in JobState if state in states)
            instead = other_states.hint(cls.name, job_filter, searched_state)
            if field := cls.on_request.get(searched_state):
                instead = (
                    f"for {searched_state} workflows, add --{field.replace('_', '-')}; {instead}"
                )
            raise invalid_field(
                "state",
                f"{cls.name} can't change {searched_state} jobs, only those that are {allowed}",
                hint=instead,
            )
        for field in ("finalized_at_gte", "finalized_at_lt"):
            if getattr(job_filter, field) is not None and not cls.eligible & TERMINAL_STATES:
                raise invalid_field(
                    field, f"{cls.name} changes waiting jobs, which have not ended yet"
                )


class EditingKind(Kind):
    """Base class of the kinds whose SQL calls `awa.apply_edits`.

    They also select running jobs, and change those whose attempt fails soon. See
    `awa.skip_running`.
    """

    undo_sql = "undo_edits"
    undo_source = UNDONE_EDITS
    undo_moves_jobs = False

    @property
    def states(self) -> frozenset[JobState]:
        return self.eligible | {JobState.RUNNING}

    @classmethod
    def check_filter(cls, job_filter: JobFilter, states: frozenset[JobState] | None = None) -> None:
        """Refuse `state:running` too, because its hold couldn't keep a retry from starting."""
        super().check_filter(job_filter)


KINDS: Final[dict[str, type[Kind]]] = {}
"""All kinds that can be submitted, by name."""


def register[K: type[Kind]](kind: K) -> K:
    """Make a kind available in every interface; used as a class decorator."""
    KINDS[kind.name] = kind
    return kind


def get(name: object) -> type[Kind]:
    """Return the kind with this name. Raises `ValidationError` with the closest valid name."""
    if isinstance(name, str) and name in KINDS:
        return KINDS[name]
    if name == UNDO:
        raise invalid_field(
            "op_kind",
            "an undo has no filter; it is requested for the operation to undo",
            hint="awa bulk undo ID, POST /api/batch-ops/{id}/undo, or "
            "client.undo_batch_operation(id)",
        )
    raise invalid_field("op_kind", f"unknown operation kind {name!r}; {suggestion(name, KINDS)}")


def number_of_jobs(count: int | None) -> str:
    """Return "1 job", "47,000 jobs", or "jobs" if the number is unknown."""
    return "jobs" if count is None else quantity(count)
