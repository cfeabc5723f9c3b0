"""The questions that a command asks before it submits an operation."""

from collections.abc import Awaitable, Callable

import typer
from rich.console import Group

from awa.batch.cli.preview import outline_lines, preview_page
from awa.batch.cli.turn_choice import TurnChoice
from awa.batch.kinds.base import KINDS, Verb, get
from awa.batch.preview.outline import Outline, jobs_to_change, needing_consent, outline
from awa.batch.request import wording
from awa.batch.request.plan import Count
from awa.batch.rows import Consequence, Preview
from awa.batch.submit.drift import offer_remaining
from awa.core.errors import NotConfirmed
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded
from awa.toolkit.cli.output import Output, confirm


class NothingToChange(typer.Exit):
    """Ends a command successfully, instead of a question about no jobs."""


def ask(
    out: Output,
    preview: Preview,
    planned: Count | None,
    max_jobs: int | None,
    *,
    turn: TurnChoice,
) -> str | None:
    """Show a preview, ask for confirmation, and return its plan token. Raises NotConfirmed."""
    jobs = jobs_to_change(preview)
    has_turn = turn.applies_to(preview)
    out.show(preview_page(preview, max_jobs))
    kind = KINDS.get(preview["op_kind"])
    decides = preview.get("reselected", 0) != 0 or (kind and kind.erases_records)
    if not (jobs or decides or preview.get("unreachable")):
        out.say("There is nothing to change, so nothing was submitted.")
        raise NothingToChange
    jobs = min(jobs, max_jobs or jobs)
    if has_turn:  # its answer changes the summary
        turn.ask(out, preview)
        result = wording.prediction(preview["op_kind"], preview["spec"])
        out.say(f"Up to {quantity(jobs)} would be {result}.", style="bold")
    question = (planned and offer_remaining(planned, jobs)) or "Submit"
    confirm(out, f"{question}?")
    return preview["plan_token"]


async def ask_separately(
    out: Output,
    preview: Callable[..., Awaitable[Preview]],
    max_jobs: int | None,
    *,
    turn: TurnChoice,
) -> tuple[str | None, list[Consequence]]:
    """As `ask`, with a second question about the jobs that need consent, if there are others too.

    `preview` receives the consequences whose jobs it leaves out. Returns the plan token, and the
    consequences that the operator has declined.
    """
    full_preview = await preview()
    consent_cases = needing_consent(full_preview)
    others = await preview(*consent_cases) if consent_cases else full_preview
    more = jobs_to_change(full_preview) - jobs_to_change(others)
    if more <= 0 or not jobs_to_change(others):
        return ask(out, full_preview, None, max_jobs, turn=turn), []
    announcement = Coded(
        Code.REMARK, f"The search also matches {quantity(more)} that you will be asked about next."
    )
    announced = others | {"warnings": [*others["warnings"], announcement]}
    ask(out, announced, None, max_jobs, turn=turn)
    shown_warnings = outline(others).warnings
    warnings = [note for note in outline(full_preview).warnings if note not in shown_warnings]
    out.say(f"\nWith {quantity(more, 'more job')}:", style="yellow")
    out.show(Group(*outline_lines(Outline(more, warnings, []))))
    turn.ask(out, full_preview)
    verb = Verb(*get(full_preview["op_kind"]).verb)
    try:
        confirm(out, f"{verb.imperative} {quantity(more, 'more job')}?")
    except NotConfirmed:
        out.say(f"This leaves out {quantity(more)}.")
        return others["plan_token"], consent_cases
    return full_preview["plan_token"], []


def within(planned: Count | None, preview: Preview) -> Preview:
    """Return a new preview with the totals of the plan, if more jobs match by now."""
    if planned is None or preview["total_matched"] <= planned.jobs:
        return preview
    warning = Coded(
        Code.REMARK,
        f"{preview['total_matched']:,} jobs match now, and the details describe them all. The "
        "plan leaves out those that arrived after its preview, but not those that were running.",
    )
    return preview | {
        "total_matched": planned.jobs,
        "noop": planned.noop,
        "skipped": planned.skipped,
        "times": {"before": [], "after": []},  # they would include the later arrivals
        "warnings": [*preview["warnings"], warning],
    }
