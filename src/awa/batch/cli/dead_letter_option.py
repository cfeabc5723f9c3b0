"""`--dead-letters` of `awa bulk retry` and `discard`.

These kinds skip dead letters, so the command adds a second operation for them. Nobody then has to
know whether a queue keeps its failed jobs as dead letters.
"""

import inspect
from contextlib import suppress
from typing import Annotated, Any, Final, Literal

import typer

from awa.batch.cli import submit as cli
from awa.batch.cli.bulk_options import SpecOption, options_of_kind
from awa.batch.cli.flags import SubmitFlags
from awa.batch.cli.questions import NothingToChange
from awa.batch.kinds import Kind, get
from awa.batch.request import approval
from awa.batch.request.plan import ParsedOperation
from awa.batch.rows import Operation
from awa.batch.submit.submit import jobs_for_policy
from awa.core.errors import NotConfirmed, TooSlow, ValidationError
from awa.core.units.formatting import quantity
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.session import Session, run
from awa.toolkit.cli.values import wrong

_PANEL: Final = "Dead letters"
_OFFERED: Final = "ask at a terminal, skip with --yes"


def parameters(kind: type[Kind]) -> list[inspect.Parameter]:
    """Return `--dead-letters` and the options that only apply to them, if the kind has any."""
    if kind.for_dead_letters is None:
        return []
    default = _OFFERED if kind.offers_dead_letters else "skip"
    option = typer.Option(
        "--dead-letters",
        metavar="CHOICE",
        help="Include the matching dead letters in a second operation (include), change nothing "
        f"else (only), or leave them (skip). Default: {default}.",
        rich_help_panel=_PANEL,
    )
    choice = inspect.Parameter(
        "dead_letters",
        inspect.Parameter.KEYWORD_ONLY,
        annotation=Annotated[Literal["include", "only", "skip"] | None, option],
        default=None,
    )
    extra_options = _only_in(get(kind.for_dead_letters), kind)
    return [
        choice,
        *(extra.parameter(_PANEL, "Needs '--dead-letters only'.") for extra in extra_options),
    ]


def _only_in(kind: type[Kind], other: type[Kind]) -> list[SpecOption]:
    return [option for option in options_of_kind(kind) if option.field not in other.model_fields]


def chosen_kind(kind: type[Kind], choice: str | None, option_values: dict[str, Any]) -> type[Kind]:
    """Return the kind to submit first. Raises ValidationError for an option that it ignores."""
    if kind.for_dead_letters is None:
        return kind
    letters = get(kind.for_dead_letters)
    for option in _only_in(kind, letters) if choice == "only" else _only_in(letters, kind):
        if option_values[option.key]:
            name = option.name
            problem = "doesn't apply to dead letters"
            raise wrong(
                name, f"{name} {problem if choice == 'only' else 'needs --dead-letters only'}"
            )
    return letters if choice == "only" else kind


def submit_both(
    context: typer.Context,
    others: ParsedOperation,
    flags: SubmitFlags,
    included: bool,
    only_preview: bool,
) -> None:
    """Preview or submit an operation, and a second one for dead letters if they are `included`.

    Otherwise offer the dead letters: with a question, or with the command that changes them.
    """
    for name, value in {"--plan": flags.plan, "--max-jobs": flags.max_jobs}.items():
        if included and value is not None:
            hint = "run the command with --dead-letters skip, then with --dead-letters only"
            raise wrong(name, f"{name} applies to one operation, but this submits two", hint)
    if not only_preview:
        cli.check_submission(context, others, flags)
    letters = _for_letters(others)
    offers = others.spec.offers_dead_letters and not (flags.yes or flags.plan or only_preview)

    async def work(session: Session) -> None:
        out = session.out
        chosen = [others]
        session.if_interrupted = "Interrupted. Nothing was changed."
        count = await _count(session, letters) if letters and (included or not out.as_json) else 0
        if letters and count != 0 and (included or offers):
            has_others = await _count(session, others, everywhere=True) != 0
            chosen = [others, letters] if has_others else [letters]
        other_jobs = await _other_jobs(session, chosen, included=included)
        if only_preview:
            for operation, jobs in zip(chosen, other_jobs, strict=True):
                with approval.counted_with(jobs):
                    await cli.show_operation(context, session, operation)
        rows = [] if only_preview else await _submit(context, session, chosen, flags, other_jobs)
        for row in rows:
            await cli.follow(session, row, flags)
        if letters and count != 0 and letters not in chosen:
            _offer(context, out, letters, count)

    run(context, work)


async def _other_jobs(
    session: Session, chosen: list[ParsedOperation], *, included: bool
) -> list[int]:
    """Return the jobs that an approval policy adds to the jobs of each operation.

    An operation that is only offered may be declined, so it doesn't count for earlier ones.
    """
    if len(chosen) == 1:
        return [0]
    jobs = [await session.call(jobs_for_policy, operation) for operation in chosen]
    return [sum(jobs) - count if included else sum(jobs[:nth]) for nth, count in enumerate(jobs)]


async def _submit(
    context: typer.Context,
    session: Session,
    chosen: list[ParsedOperation],
    flags: SubmitFlags,
    other_jobs: list[int],
) -> list[Operation]:
    """Submit each operation after its own preview. Declining the second keeps the first."""
    first, *more = chosen
    if more:
        session.out.warn(["The search also matches dead letters. Their preview comes second."])
    rows = []
    after = None
    with approval.counted_with(other_jobs[0]), suppress(NothingToChange):
        rows.append(after := await cli.submit_one(context, session, first, flags))
    for operation, jobs in zip(more, other_jobs[1:], strict=True):
        session.out.say("\nThe dead letters:", style="yellow")
        try:
            with approval.counted_with(jobs):
                rows.append(await cli.submit_one(context, session, operation, flags, after=after))
        except NotConfirmed, NothingToChange:
            session.out.say("The dead letters stay as they are.")
    return rows


def _for_letters(others: ParsedOperation) -> ParsedOperation | None:
    """Return the same operation for dead letters, or None if the search excludes them."""
    kind = get(others.spec.for_dead_letters)
    spec = {key: value for key, value in others.spec.to_json().items() if key in kind.model_fields}
    with suppress(ValidationError):
        return ParsedOperation.parse(kind.name, others.filter, spec)
    return None


async def _count(
    session: Session, operation: ParsedOperation, *, everywhere: bool = False
) -> int | None:
    """Return the number of jobs, or None if there are too many to count.

    With `everywhere`, it is also None if a database of the fleet is unreachable.
    """
    with suppress(TooSlow):
        summary = await cli.preview_of(session, operation)
        return None if everywhere and summary.get("unreachable") else summary["total_matched"]
    return None


def _offer(
    context: typer.Context, out: Output, letters: ParsedOperation, count: int | None
) -> None:
    """Report the dead letters that are left out, and the command that changes them."""
    matches = (
        f"also matches {quantity(count, 'dead letter')}" if count else "may match dead letters"
    )
    verb = letters.spec.verbs.imperative.lower()
    out.warn([f"The search {matches}, which this leaves out. To {verb} the dead letters:"])
    out.suggest("", cli.submit_command(context, letters, letters.spec.to_json()))
