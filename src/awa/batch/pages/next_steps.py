"""What a visitor can do next with an operation: the permission, and buttons for advice."""

from dataclasses import dataclass
from uuid import UUID

from fastapi import Request

from awa.batch.kinds.base import KINDS
from awa.batch.kinds.undo import undo_spec
from awa.batch.records.chains import OperationChain
from awa.batch.records.short_ids import short
from awa.batch.records.undo_advice import Advice, UndoScope
from awa.batch.rows import Operation, Preview
from awa.core.query.listed import with_named_ids
from awa.core.query.searching import search_text
from awa.toolkit.console.context import operation_url, url_for, why_no_changes
from awa.toolkit.http.context import actor_of
from awa.toolkit.http.tokens import Role


def why_not_continue(request: Request, operation: Operation) -> str | None:
    """Explain why the visitor may not resume, approve, pace, continue or undo an operation."""
    actor = actor_of(request)
    if read_only := why_no_changes(request, actor):
        return read_only
    kind = KINDS.get(undo_spec(operation)["op_kind"])  # for an undo, the kind that it undoes
    if kind and kind.is_for_admins() and actor.role < Role.ADMIN:
        return "This kind of operation requires the role admin."
    return None


@dataclass(frozen=True, slots=True)
class NextStep:
    """A sentence, with the label and the link of its button if it has one."""

    text: str
    label: str | None = None
    href: str | None = None


def next_step(request: Request, advice: Advice) -> NextStep:
    """Return the advice with a button in place of its command."""
    offer = advice.offer
    if offer is None:
        return NextStep(advice.fact)
    if offer.scope is None:
        return NextStep(
            f"{advice.fact} Stop it before you undo it.",
            f"Show operation {short(offer.operation_id)}",
            operation_url(request, offer.operation_id),
        )
    href = url_for(
        request,
        "/operations/{}/undo",
        offer.operation_id,
        also_ran=1 if offer.scope.also_ran else None,
        q=search_text.write(with_named_ids(dict(offer.scope.filter))),
    )
    return NextStep(advice.fact, f"{offer.purpose.capitalize()}…", href)


def after_undo(
    request: Request, chain: OperationChain, undone: UUID, preview: Preview
) -> dict[str, NextStep]:
    """Return the next step for each warning of an undo's preview that suggests a command."""
    scope = UndoScope.of(preview)
    steps = {
        str(advice): next_step(request, advice)
        for advice in chain.other_steps(undone, scope, is_whole=True)
    }
    for advice in scope.move_back_advice(preview["spec"], preview["ineligible"], is_whole=True):
        # With `also_ran`, the button would lead to the same preview.
        steps[str(advice)] = NextStep(advice.fact) if scope.also_ran else next_step(request, advice)
    return steps
