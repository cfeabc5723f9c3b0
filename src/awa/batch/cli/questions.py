"""The questions that a command asks before it submits an operation."""

from collections.abc import Awaitable, Callable

import typer
from rich.console import Group

from awa.batch import wording
from awa.batch.cli.preview import outline_lines, preview_page
from awa.batch.kinds.base import KINDS, get
from awa.batch.previewing.outline import Outline, jobs_to_change, needing_consent, outline
from awa.batch.rows import Consequence, Preview
from awa.batch.selecting.plan import Count
from awa.batch.submitting.drift import offer_rest
from awa.core.errors import NotConfirmed
from awa.core.units.formatting import quantity
from awa.toolkit.cli.output import Output, confirm


class NothingToChange(typer.Exit):
    """Ends a command successfully, instead of a question about no jobs."""


def ask(out: Output, seen: Preview, planned: Count | None, max_jobs: int | None) -> str | None:
    """Show a preview, ask for confirmation, and return its plan token. Raises NotConfirmed."""
    out.show(preview_page(seen, max_jobs))
    _confirm(out, seen, planned, max_jobs)
    return seen["plan_token"]


async def ask_separately(
    out: Output, preview: Callable[..., Awaitable[Preview]], max_jobs: int | None
) -> tuple[str | None, list[Consequence]]:
    """As `ask`, with a second question about the jobs that need consent, if there are others too.

    `preview` receives the consequences whose jobs it leaves out. Returns the plan token, and the
    consequences that the operator has declined.
    """
    whole = await preview()
    asked = needing_consent(whole)
    others = await preview(*asked) if asked else whole
    more = jobs_to_change(whole) - jobs_to_change(others)
    if more <= 0 or not jobs_to_change(others):
        return ask(out, whole, None, max_jobs), []
    out.show(preview_page(others, max_jobs))
    out.warn([f"The search also matches {quantity(more)} that you will be asked about next."])
    _confirm(out, others, None, max_jobs)
    known = outline(others).warnings
    warnings = [note for note in outline(whole).warnings if note not in known]
    out.say(f"\nWith {quantity(more, 'more job')}:", style="yellow")
    out.show(Group(*outline_lines(Outline(more, warnings, []))))
    try:
        confirm(out, f"{get(whole['op_kind']).verb[0]} {quantity(more, 'more job')}?")
    except NotConfirmed:
        out.say(f"This leaves out {quantity(more)}.")
        return others["plan_token"], asked
    return whole["plan_token"], []


def _confirm(out: Output, seen: Preview, planned: Count | None, max_jobs: int | None) -> None:
    jobs = jobs_to_change(seen)
    kind = KINDS.get(seen["op_kind"])
    if not (jobs or seen.get("unreachable") or (kind and kind.erases_records)):
        out.say("There is nothing to change, so nothing was submitted.")
        raise NothingToChange
    jobs = min(jobs, max_jobs or jobs)
    result = wording.prediction(seen["op_kind"], seen["spec"])
    question = (planned and offer_rest(planned, jobs)) or "Submit"
    confirm(out, f"{quantity(jobs)} will be {result}. {question}?")


def within(planned: Count | None, seen: Preview) -> Preview:
    """Return a new preview with the totals of the plan, if more jobs match by now."""
    if planned is None or seen["total_matched"] <= planned.jobs:
        return seen
    warning = (
        f"{seen['total_matched']:,} jobs match now, and are shown below. The plan leaves out those "
        "that arrived after its preview, but not those that were running."
    )
    return seen | {
        "total_matched": planned.jobs,
        "noop": planned.noop,
        "skipped": planned.skipped,
        "times": {"before": [], "after": []},  # they are those of all matching jobs
        "warnings": [warning, *seen["warnings"]],
    }
