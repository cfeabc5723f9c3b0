"""The options that all commands for submitting an operation share."""

from collections.abc import Mapping
from dataclasses import dataclass, field, make_dataclass
from datetime import datetime
from functools import partial
from typing import Annotated, Any, cast

import typer

from awa.batch.request.options import OPTIONS, SubmitOptions
from awa.batch.request.trial import SAMPLE_MAX_JOBS, read_trial
from awa.core.checks import PRIORITY_DEFAULT, check_reason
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


def flag(name: str, *names: str) -> Any:
    """Return the annotation of the parameter that sets an option of an operation."""
    hint, option = OPTIONS[name]
    text = option.help
    if hint == datetime | None:
        hint = str | None
        text += " Such as 18:00 or 2h."
    lowest, highest = option.bounds
    declare = typer.Option if name == "reason" else rare_option
    return Annotated[
        hint, declare(*names, min=lowest, max=highest, metavar=option.metavar, help=text)
    ]


Reason = flag("reason")
# The other options have flags of another shape, or none.
_DERIVED = [name for name, (_, option) in OPTIONS.items() if option.metavar]
_DerivedFlags: Any = make_dataclass(
    "_DerivedFlags",
    [(name, flag(name), field(default=OPTIONS[name][1].default)) for name in _DERIVED],
    frozen=True,
    kw_only=True,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Flags(_DerivedFlags):  # type: ignore[misc]
    """The options of every submission, including an undo."""

    yes: Yes = False
    follow: Follow = False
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
        options = {name: getattr(self, name) for name in _DERIVED}
        options["reason"] = check_reason(self.reason)
        options["not_before"] = start_time(self.not_before, "--not-before")
        return cast("SubmitOptions", options)


@dataclass(frozen=True, slots=True, kw_only=True)
class SubmitFlags(Flags):
    """The options of an operation that selects its jobs with a filter."""

    all_: All = False
    hold_jobs: Annotated[
        bool | None, rare_option("--hold-jobs/--no-hold-jobs", help=OPTIONS["hold_jobs"][1].help)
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


def given_again(params: Mapping[str, Any]) -> list[str]:
    """Return the words that repeat the options of a command, for the command of a kind."""
    words = []
    for name in (*_DERIVED, "trial", "min_success"):
        value = params.get(name)
        if name == "priority" and value not in (None, PRIORITY_DEFAULT):
            words += ["--operation-priority", str(value)]
        elif name != "priority" and value:
            words += [f"--{name.replace('_', '-')}", str(value)]
    if (hold := params.get("hold_jobs")) is not None:
        words.append("--hold-jobs" if hold else "--no-hold-jobs")
    if params.get("dead_letters") == "skip":
        words += ["--dead-letters", "skip"]
    return words
