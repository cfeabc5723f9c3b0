"""The options that all commands for submitting an operation share."""

from dataclasses import dataclass
from functools import partial
from typing import Annotated

import typer

from awa.batch.operation import SubmitOptions
from awa.batch.request.trial import SAMPLE_MAX_JOBS, read_trial
from awa.core.checks import PRIORITY_DEFAULT, ROWS_PER_SECOND_MAX, check_reason
from awa.toolkit.cli.flags import Yes
from awa.toolkit.cli.values import start_time, wrong

rare_option = partial(typer.Option, rich_help_panel="Pace and safeguards")

Follow = Annotated[
    bool,
    typer.Option("--watch", help="Show the progress until the operation ends, also with --yes."),
]
All = Annotated[
    bool, rare_option("--all", help="Confirm an empty filter, which matches every job.")
]
Reason = Annotated[
    str | None, typer.Option(metavar="TEXT", help="The reason, stored with the operation.")
]


@dataclass(frozen=True, slots=True, kw_only=True)
class Flags:
    """The options of every submission, including an undo."""

    yes: Yes = False
    reason: Reason = None
    follow: Follow = False
    priority: Annotated[
        int, rare_option(min=1, max=4, metavar="N", help="The operation's own priority.")
    ] = PRIORITY_DEFAULT
    max_rows_per_second: Annotated[
        int | None,
        rare_option(
            min=1, max=ROWS_PER_SECOND_MAX, metavar="N", help="Maximum number of jobs per second."
        ),
    ] = None
    not_before: Annotated[
        str | None, rare_option(metavar="TIME", help="The earliest start, such as 18:00 or 2h.")
    ] = None
    max_jobs: Annotated[
        int | None, rare_option(min=1, metavar="N", help="Maximum number of jobs.")
    ] = None
    plan: Annotated[
        str | None,
        rare_option(
            metavar="TOKEN",
            help="The plan token of a preview. The submission is rejected if the number of jobs "
            "has grown too much.",
        ),
    ] = None

    def options(self) -> SubmitOptions:
        """Return the options of the submission. Raises `ValidationError`."""
        return {
            "reason": check_reason(self.reason),
            "priority": self.priority,
            "max_rows_per_second": self.max_rows_per_second,
            "not_before": start_time(self.not_before, "--not-before"),
            "max_jobs": self.max_jobs,
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class SubmitFlags(Flags):
    """The options of an operation that selects its jobs with a filter."""

    all_: All = False
    hold_jobs: Annotated[
        bool | None,
        rare_option(
            "--hold-jobs/--no-hold-jobs",
            help="Keep the jobs from starting until they are changed. This is the default for "
            "changes without which a job must not start, except with --max-jobs.",
        ),
    ] = None
    trial: Annotated[
        int | None,
        rare_option(
            min=1,
            max=SAMPLE_MAX_JOBS,
            metavar="N",
            help="Change a sample of N jobs first, and continue only if enough of them succeed.",
        ),
    ] = None
    min_success: Annotated[
        str | None,
        rare_option(metavar="SHARE", help="How many must succeed: 0.9 (the default) or 90%."),
    ] = None

    def options(self) -> SubmitOptions:
        if self.trial is None and self.min_success is not None:
            raise wrong("--min-success", "--min-success needs --trial N")
        trial = None if self.trial is None else read_trial(self.trial, self.min_success)
        return Flags.options(self) | {"hold_jobs": self.hold_jobs, "trial": trial}
