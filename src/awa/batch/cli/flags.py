"""The options that all commands for submitting an operation share."""

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from functools import wraps
from typing import Annotated, Any

import typer

from awa.batch.operation import SubmitOptions
from awa.core.checks import PRIORITY_DEFAULT, ROWS_PER_SECOND_MAX, check_reason
from awa.toolkit.cli.values import aware_time

Yes = Annotated[bool, typer.Option("--yes", "-y", help="Don't ask for confirmation.")]
Follow = Annotated[
    bool, typer.Option("--watch", help="Show the progress until the operation ends.")
]
All = Annotated[
    bool, typer.Option("--all", help="Confirm an empty filter, which matches every job.")
]
Reason = Annotated[str | None, typer.Option(help="The reason, stored with the operation.")]


@dataclass(frozen=True, slots=True, kw_only=True)
class Flags:
    """The options of every submission, including an undo."""

    plan: Annotated[
        str | None,
        typer.Option(
            "--plan",
            metavar="TOKEN",
            help="The plan token of a preview. The submission is rejected if the number of jobs "
            "has grown too much.",
        ),
    ] = None
    yes: Yes = False
    reason: Reason = None
    priority: Annotated[
        int,
        typer.Option(
            min=1, max=4, metavar="N", help="The priority of the operation itself, 1 (first) to 4."
        ),
    ] = PRIORITY_DEFAULT
    max_rows_per_second: Annotated[
        int | None,
        typer.Option(
            min=1, max=ROWS_PER_SECOND_MAX, metavar="N", help="Maximum number of jobs per second."
        ),
    ] = None
    not_before: Annotated[
        str | None, typer.Option(metavar="TIME", help="The earliest start time.")
    ] = None
    max_jobs: Annotated[
        int | None, typer.Option(min=1, metavar="N", help="Maximum number of jobs.")
    ] = None
    follow: Follow = False

    def options(self) -> SubmitOptions:
        """Return the options of the submission. Raises `ValidationError`."""
        return {
            "reason": check_reason(self.reason),
            "priority": self.priority,
            "max_rows_per_second": self.max_rows_per_second,
            "not_before": aware_time(self.not_before, "--not-before"),
            "max_jobs": self.max_jobs,
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class SubmitFlags(Flags):
    """The options of an operation that selects its jobs with a filter."""

    all_: All = False
    hold_jobs: Annotated[
        bool,
        typer.Option("--hold-jobs", help="Keep the jobs from starting until they are changed."),
    ] = False

    def options(self) -> SubmitOptions:
        return Flags.options(self) | {"hold_jobs": self.hold_jobs}


def with_flags(command: Callable[..., None]) -> Callable[..., None]:
    """Replace a command's parameter `flags` with one option for each field of its class."""
    signature = inspect.signature(command)
    own = dict(signature.parameters)
    flags = own.pop("flags").annotation
    shared = inspect.signature(flags).parameters

    @wraps(command)
    def spread(*args: Any, **given: Any) -> None:
        chosen = flags(**{name: given.pop(name) for name in shared})
        command(*args, flags=chosen, **given)

    parameters = [*own.values(), *shared.values()]
    vars(spread)["__signature__"] = signature.replace(parameters=parameters)
    spread.__annotations__ = {one.name: one.annotation for one in parameters}
    return spread
