"""The options of an operation, defined once.

`SubmitOptions` is the definition. The keyword arguments of `client.bulk`, the HTTP bodies, the
flags of `awa bulk`, the console's fields for the pace, and the options that a continuation inherits
are derived from it.
`AsyncClient.submit_batch_operation` explains each option in full.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from types import MappingProxyType
from typing import Annotated, Any, Final, TypedDict, cast
from uuid import UUID

from awa.batch.request import holds
from awa.batch.rows import Operation
from awa.core.checks import (
    JOB_ID_MAX,
    PRIORITY_DEFAULT,
    ROWS_PER_SECOND_MAX,
    check_actor,
    check_idempotency_key,
    check_priority,
    check_reason,
    check_rows_per_second,
    check_whole_number,
)
from awa.core.errors import invalid_field, invalid_fields
from awa.core.options import Option, check_run_at, options_of
from awa.core.pydantic_errors import unknown_field
from awa.core.settings import PlanLimits


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationOption(Option):
    """The metadata of an operation's option, in addition to its type."""

    metavar: str | None = None
    """The name of its value in the help of a command."""
    bounds: tuple[int | None, int | None] = (None, None)
    """The range that the help of a command shows."""
    is_inherited: bool = False
    """True if a continuation keeps it."""
    is_previewed: bool = False
    """True if a preview depends on it."""
    label: str | None = None
    """The label of its field in the console, if it is a number that can be changed later."""


def _check_hold(hold: object) -> bool:
    if not isinstance(hold, bool):
        raise invalid_field("hold_jobs", f"expected true or false, got {hold!r}")
    return hold


def _checked_later(value: object) -> object:
    """Accept a value whose check depends on the kind, or needs the database."""
    return value


class _CommonOptions(TypedDict, total=False):
    """The options whose names aren't also fields of a spec."""

    idempotency_key: Annotated[
        str | None,
        OperationOption(
            check_idempotency_key, "Repeating a request with this key returns the first operation."
        ),
    ]
    max_rows_per_second: Annotated[
        int | None,
        OperationOption(
            check_rows_per_second,
            "Maximum number of jobs per second.",
            metavar="N",
            bounds=(1, ROWS_PER_SECOND_MAX),
            is_inherited=True,
            is_previewed=True,
            label="Maximum jobs per second",
        ),
    ]
    not_before: Annotated[
        datetime | None,
        OperationOption(
            partial(check_run_at, field="not_before"), "The earliest start.", metavar="TIME"
        ),
    ]
    max_jobs: Annotated[
        int | None,
        OperationOption(
            lambda jobs: check_whole_number(jobs, "max_jobs", 1, JOB_ID_MAX),
            "Maximum number of jobs.",
            metavar="N",
            bounds=(1, None),
            is_previewed=True,
        ),
    ]
    hold_jobs: Annotated[
        bool | None,
        OperationOption(
            _check_hold,
            "Keep the jobs from starting until they are changed. This is the default for changes "
            "without which a job must not start, unless the number of jobs is limited.",
            is_inherited=True,
            is_previewed=True,
        ),
    ]
    trial: Annotated[
        Mapping[str, float] | None,
        OperationOption(
            _checked_later,
            "Change a sample first, and continue only if enough of its jobs succeed.",
            is_inherited=True,
        ),
    ]
    plan_token: Annotated[
        str | None,
        OperationOption(
            _checked_later, "The token of a preview. Jobs that have arrived since are left out."
        ),
    ]


class OperationOptions(_CommonOptions, total=False):
    """The `SubmitOptions` of a method whose `priority` belongs to the spec."""

    reason: Annotated[
        str | None,
        OperationOption(
            check_reason,
            "The reason, stored with the operation.",
            metavar="TEXT",
            is_inherited=True,
        ),
    ]


class OptionsWithoutReason(_CommonOptions, total=False):
    """The `SubmitOptions` of a method whose `reason` belongs to the spec."""

    priority: Annotated[
        int,
        OperationOption(
            check_priority,
            "The operation's own priority.",
            PRIORITY_DEFAULT,
            metavar="N",
            bounds=(1, 4),
            is_inherited=True,
            is_previewed=True,
            label="Priority",
        ),
    ]


class SubmitOptions(OperationOptions, OptionsWithoutReason, total=False):
    """The options of every bulk operation."""


class Options(SubmitOptions, total=False):
    """The options of a submission, with those that the interface sets."""

    actor: str | None  # the authenticated caller; None records the database's session_user
    allow_all: bool  # confirms an empty filter
    plan_limits: PlanLimits | None
    plan_max_ms: int
    overtakes: Sequence[UUID]  # the operations that an operator has chosen to go ahead of
    follows: Sequence[UUID]  # and to wait for


OPTIONS: Final = cast("dict[str, tuple[Any, OperationOption]]", options_of(SubmitOptions))
"""The type and the metadata of each option."""
DEFAULTS: Final = cast(
    "Options", MappingProxyType({name: option.default for name, (_, option) in OPTIONS.items()})
)
PACE_LABELS: Final = {name: option.label for name, (_, option) in OPTIONS.items() if option.label}
PREVIEWED: Final = {
    name: option.default for name, (_, option) in OPTIONS.items() if option.is_previewed
}
"""The options on which a preview depends, with their defaults."""


def checked(given: Mapping[str, Any], others: Options = DEFAULTS) -> Options:
    """Check some options, and return them with the `others`, read-only. Raises ValidationError."""
    # An ignored `max_job` would change every matching job.
    if unknown := sorted(given.keys() - Options.__annotations__.keys()):
        raise invalid_fields("options", [unknown_field(name, OPTIONS) for name in unknown])
    options = {**others, **given}
    for name, (_, option) in OPTIONS.items():
        if name in given and (given[name] is not None or option.default is not None):
            options[name] = option.check(given[name])
    if given.get("actor") is not None:
        options["actor"] = check_actor(given["actor"])
    return cast("Options", MappingProxyType(options))


def stored(operation: Operation) -> Options:
    """Return the options with which an operation was submitted, except its plan token."""
    options = {name: value for name, value in operation.items() if name in OPTIONS}
    options["hold_jobs"] = holds.chosen_for(operation)
    if trial := operation["trial"]:  # a part in a fleet may have no share of the sample
        options["trial"] = {"jobs": max(trial["jobs"], 1), "min_success": trial["min_success"]}
    return cast("Options", options)


def inherited(operation: Operation) -> Options:
    """Return the options that the continuation of an operation keeps."""
    options = {
        name: value for name, value in stored(operation).items() if OPTIONS[name][1].is_inherited
    }
    return cast("Options", options)
