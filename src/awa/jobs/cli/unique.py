"""Unique options on the command line.

`--unique-by args.order --unique-by queue --on-conflict ignore`.
"""

from collections.abc import Sequence
from typing import Annotated, Any, Final

import typer

from awa.core.errors import UniqueConflict
from awa.core.options import UniqueOpts
from awa.core.tasks.prepare import NewJob
from awa.core.units.numbers import whole_number
from awa.core.units.times import duration
from awa.toolkit.cli.values import wrong

UNIQUE_BY: Final = "--unique-by"
_WORDS: Final = "args, args.FIELD, kind, queue, period=DURATION or key=TEXT"

UniqueBy = Annotated[
    list[str] | None,
    typer.Option(
        UNIQUE_BY,
        metavar="WHAT",
        help=f"What makes two jobs duplicates: {_WORDS}. Repeatable.",
    ),
]
UniqueStates = Annotated[
    list[str] | None,
    typer.Option(
        "--unique-state",
        metavar="STATE",
        help="A state in which the job holds its unique key. Repeatable. Replaces the default "
        "states.",
    ),
]
OnConflict = Annotated[
    str | None,
    typer.Option(
        "--on-conflict",
        metavar="POLICY",
        help="What to do if another job holds the key: reject (default), replace or ignore.",
    ),
]


def unique_opts(
    by: list[str] | None, states: list[str] | None = None, on_conflict: str | None = None
) -> UniqueOpts | None:
    """Return the unique options, or None if there are none."""
    if not by:
        for option, value in (("--unique-state", states), ("--on-conflict", on_conflict)):
            if value:
                raise wrong(option, f"{option} requires a unique job", f"add {UNIQUE_BY}")
        return None
    opts: dict[str, Any] = {}
    for word in by:
        _add(opts, word)
    if states:
        opts["by_states"] = states
    if on_conflict is not None:
        opts["on_conflict"] = on_conflict
    return opts  # type: ignore[return-value]  # checked with the job's other options


def of_the_input(
    conflict: UniqueConflict, jobs: Sequence[NewJob], before: int | None = None
) -> UniqueConflict:
    """Return the error of the command line for a conflict that inserting `jobs` has raised.

    `before` is the number of jobs in earlier batches of a file.
    """
    conflicts = (conflict.details or {})["conflicts"]
    rejected = jobs[conflicts[0]["place"]]
    message = conflict.message
    hint = conflict.hint
    if before is not None:
        conflicts = [{**conflict, "place": before + conflict["place"]} for conflict in conflicts]
        holder = "an earlier job" if conflict.job_id is None else f"job {conflict.job_id}"
        message = (
            f"job number {conflicts[0]['place'] + 1} of the input: {holder} holds its unique key"
        )
    if rejected.options["unique_opts"].get("on_conflict") != "replace":
        hint = "to allow this, add --on-conflict ignore or --on-conflict replace"
    return UniqueConflict(
        message, hint=hint, details={"conflicts": conflicts}, job_id=conflict.job_id
    )


def _add(opts: dict[str, Any], word: str) -> None:
    name, equals, value = word.partition("=")
    match name, bool(equals):
        case "args", False:
            opts["by_args"] = True
        case "kind", False:
            opts.setdefault("by_args", False)
        case "queue", False:
            opts["by_queue"] = True
        case "key", True:
            opts["key"] = value
        case "period", True if (seconds := whole_number(value)) is not None:
            opts["by_period"] = seconds
        case "period", True if (period := duration(value)) and not period.microseconds:
            opts["by_period"] = int(period.total_seconds())
        case _ if word.startswith("args.") and word != "args.":
            fields = opts.get("by_args")
            opts["by_args"] = [
                *(fields if isinstance(fields, list) else []),
                word.removeprefix("args."),
            ]
        case _:
            raise wrong(UNIQUE_BY, f"{UNIQUE_BY} {word}: expected {_WORDS}")
