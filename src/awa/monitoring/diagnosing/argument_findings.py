"""Findings about schedules whose arguments their task doesn't accept."""

import json
from collections.abc import Iterator
from typing import Any, Final, cast

from awa import batch
from awa.core.arguments.known_keys import is_default, remove_key
from awa.core.arguments.signature import SHAPE_KEY
from awa.core.command import Command
from awa.core.db.reading import Query, only
from awa.core.db.run import Row
from awa.core.errors import ValidationError
from awa.core.json import loads, to_text
from awa.core.options import JobOptions, check_options
from awa.core.query.redaction.masking import DEFAULT_MASK, hidden_in_output
from awa.core.tasks.parameters import Accepted
from awa.monitoring.findings import Finding, Severity, some

# The others are checked as their ticks come closer.
NEXT_MAX_SCHEDULES: Final = 1_000
ARGS_MAX_BYTES: Final = 4_000

_UNKNOWN: Final = ("ignored", "refused")
_WORDS: Final = {"missing": "{} is missing", "invalid": "{} has another type"}


def query() -> Query[Row]:
    """Return the query for `about_arguments`."""
    params = {"max_rows": NEXT_MAX_SCHEDULES, "max_bytes": ARGS_MAX_BYTES}
    return Query("diagnosing/scheduled_calls", params, only)


def about_arguments(calls: Row) -> Iterator[Finding]:
    """Report each schedule whose jobs would wait or fail because of their arguments."""
    tasks = {kind: json.loads(text) for kind, text in (calls["parameters"] or {}).items()}
    for schedule in calls["schedules"] or ():
        accepted = tasks.get(schedule["options"].get("kind"), {})
        # Celery's and Django's tasks keep the rules of their frameworks.
        if accepted.get("type") == "object" and "positional" not in accepted:
            args = loads(schedule["args"])
            if misfits := _misfits(accepted, args, schedule["options"]):
                yield _finding(schedule, args, misfits)


def _misfits(accepted: Accepted, args: Any, options: Row) -> list[batch.ArgumentMismatch]:
    """Return the misfits, except for the arguments that a worker drops."""
    form = batch.CallForm(None, None, None, shape=options.get("metadata", {}).get(SHAPE_KEY))
    return [
        misfit
        for misfit in batch.misfits_of_call(accepted, args, form)
        if misfit.how != "dropped"
        and not (misfit.how == "ignored" and accepted.get("drops_unknown"))
        and not (misfit.how in _UNKNOWN and is_default(form.shape, args, misfit.path))
    ]


def _finding(schedule: Row, args: Any, misfits: list[batch.ArgumentMismatch]) -> Finding:
    name = schedule["name"]
    reasons = [_WORDS.get(it.how, "{} is unknown").format(".".join(it.path)) for it in misfits]
    are_unknown = all(misfit.how in _UNKNOWN for misfit in misfits)
    if schedule["app"]:
        step, command = "correct the schedule in its program", None
    elif are_unknown and (command := _set_without(schedule, args, misfits)):
        step = "set the schedule again without these arguments"
    else:
        step, command = "set the schedule again with the right arguments", None
    return Finding(
        "schedule_arguments",
        Severity.WARNING,
        f"The task {schedule['options']['kind']} doesn't accept the arguments of schedule {name}",
        f"Its jobs will {'wait' if are_unknown else 'not run'}: {some(reasons)}.",
        f"Start a worker of the version that accepts them. If the task has changed, {step}.",
        str(command or Command.of("cron", "show").plus_name(name)),
        page="cron",
        subject=name,
    )


def _set_without(schedule: Row, args: Any, misfits: list[batch.ArgumentMismatch]) -> Command | None:
    """Return the command that changes only these arguments, unless it would show a secret."""
    for misfit in misfits:
        remove_key(args, misfit.path)
    options = dict(schedule["options"])
    if any(mask.value([args, options])[1] for mask in (DEFAULT_MASK, hidden_in_output.get())):
        return None
    try:
        check_options(cast("JobOptions", options))
    except ValidationError:  # only their stored form is known
        return None
    values = {
        "--kind": options.pop("kind"),
        "--queue": options.pop("queue", None),
        "--args": to_text(args),
        "--options": options and to_text(options),
        "--timezone": schedule["timezone"],
        "--missed": schedule["missed"],
        "--jitter": schedule["jitter_s"],
        "--start": schedule["start_at"],
        "--end": schedule["end_at"],
    }
    command = Command.of("cron", "set")
    for option, value in values.items():
        if value:
            command = command.plus_option(option, str(value))
    when = f"@every {schedule['every_s']}s" if schedule["every_s"] else schedule["cron_expr"]
    return command.plus_name(schedule["name"]).plus(when)
