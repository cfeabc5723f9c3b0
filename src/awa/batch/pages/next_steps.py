"""The next steps on an operation's page: the visitor's permission, and buttons for advice."""

import json
from dataclasses import dataclass
from uuid import UUID

from fastapi import Request

from awa.batch.kinds.base import KINDS
from awa.batch.kinds.undo import undo_spec
from awa.batch.operation import ACTIVE_OPERATION_STATES
from awa.batch.pages.form import PRIVATE_FIELDS
from awa.batch.preview.outline import jobs_to_change
from awa.batch.report.follow_ups import FollowUp
from awa.batch.request.records import arrivals
from awa.batch.request.records.chains import ChainStep, OperationChain
from awa.batch.request.records.short_ids import short
from awa.batch.request.records.undo_advice import Advice, UndoScope
from awa.batch.rows import Operation, Preview
from awa.core.query.listed import with_named_ids
from awa.core.query.searching import search_text
from awa.core.query.searching.filter_arguments import search_for
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, having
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
    """A sentence, with the label, the link and the style of its button if it has one."""

    text: str
    label: str | None = None
    href: str | None = None
    kind: str = "default"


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
    href = _undo_url(request, offer.operation_id, offer.scope)
    return NextStep(advice.fact, f"{offer.purpose.capitalize()}…", href)


def form_fields(follow_up: FollowUp) -> dict[str, str]:
    """Return the fields of the form that previews a suggested operation."""
    fields = {"q": search_text.write(follow_up.filter), "op_kind": follow_up.op_kind, "check": "1"}
    for name, value in follow_up.spec.items():
        full_name = f"{follow_up.op_kind}.{name}"
        if isinstance(value, dict) or full_name in PRIVATE_FIELDS:
            fields[full_name] = json.dumps(value, ensure_ascii=False)
        elif isinstance(value, list):
            fields[full_name] = ", ".join(value)
        else:
            fields[full_name] = "none" if value is None else str(value)
    return fields


def _undo_url(request: Request, operation_id: UUID | str, scope: UndoScope, **query: object) -> str:
    return url_for(
        request,
        "/operations/{}/undo",
        operation_id,
        also_ran=1 if scope.also_ran else None,
        q=search_text.write(with_named_ids(dict(scope.filter))),
        **query,
    )


def after_operation(
    request: Request, chain: OperationChain, operation: Operation
) -> list[NextStep]:
    """Return what an operation has left. After an undo, only the next part gets a button."""
    left = chain.advice(operation)
    undone = operation["undo_of"]
    if undone is None:
        return [next_step(request, advice) for advice in left]
    scope = UndoScope.of(operation)
    others = chain.other_steps(undone, scope, is_whole=True)
    steps = [next_step(request, advice) for advice in left if advice not in others]
    if any(advice in others for advice in left):
        if part := _next_part(chain, undone, scope):
            number = chain.position(part.id)
            text = (
                f"This change has {len(chain.steps)} parts, which you undo one at a time, oldest "
                f"first. Next is part {number}, which changed {quantity(part.processed)}."
            )
            href = _undo_url(request, part.id, scope)
            steps.append(NextStep(text, f"Undo part {number}…", href, kind="primary"))
        steps += _active_parts(request, chain, undone, scope)
    return steps


def rule_for_arrivals(request: Request, operation: Operation) -> NextStep | None:
    """Return the step that leads to a rule for the jobs that an operation has left out."""
    rule = arrivals.suggested_rule(operation)
    if rule is None:
        return None
    fields = {f"{rule.action}.{name}": value for name, value in rule.spec.items()}
    search = search_for(operation["filter"])  # the form explains what a rule doesn't accept
    href = url_for(request, "/rules/new", q=search, action=rule.action, **fields)
    return NextStep(f"{rule.advice}.", "Create a rule…", href)


def after_undo(
    request: Request, chain: OperationChain, undone: UUID, preview: Preview
) -> dict[Code, list[NextStep]]:
    """Return the steps that replace the warnings with commands in an undo's preview, by code."""
    scope = UndoScope.of(preview)
    steps: dict[Code, list[NextStep]] = {}
    if having(preview["warnings"], Code.OTHER_STEPS):
        steps[Code.OTHER_STEPS] = [
            *_order_of_parts(request, chain, undone, preview),
            *_active_parts(request, chain, undone, scope),
        ]
    for advice in scope.move_back_advice(preview["spec"], preview["ineligible"], is_whole=True):
        # With `also_ran`, the button would lead to the same preview.
        step = NextStep(advice.fact) if scope.also_ran else next_step(request, advice)
        steps[Code.NOT_MOVED_BACK] = [step]
    return steps


def _order_of_parts(
    request: Request, chain: OperationChain, undone: UUID, preview: Preview
) -> list[NextStep]:
    """Say which part a preview covers, and lead to the part that comes first.

    A part with nothing to restore leads to the next one, which then doesn't lead back.
    """
    scope = UndoScope.of(preview)
    current = chain.position(undone)
    candidates = chain.steps[current:] if "skip_older" in request.query_params else chain.steps
    part = _next_part(OperationChain(candidates), undone, scope)
    covered = f"This undoes only part {current} of {len(chain.steps)}."
    if part is None:
        return [NextStep(covered)]
    other = chain.position(part.id)
    if current < other and not jobs_to_change(preview):
        text = f"Part {current} of {len(chain.steps)} has nothing to restore."
        href = _undo_url(request, part.id, scope, skip_older=1)
        return [NextStep(text, f"Undo part {other}…", href, kind="primary")]
    if current < other:
        jobs = quantity(part.processed)
        return [NextStep(f"{covered} Afterwards, you can undo part {other}, which changed {jobs}.")]
    text = (
        f"{covered} Undo the oldest part first, or newer jobs can run before older ones, even "
        "with the same sequential key."
    )
    href = _undo_url(request, part.id, scope)
    return [NextStep(text, f"Undo part {other} first…", href, kind="primary")]


def _next_part(chain: OperationChain, undone: UUID, scope: UndoScope) -> ChainStep | None:
    """Return the oldest other part of a change that has ended and has jobs to restore."""
    ended = (step for step in chain.to_undo(scope) if step.state not in ACTIVE_OPERATION_STATES)
    return next((step for step in ended if step.id != undone), None)


def _active_parts(
    request: Request, chain: OperationChain, undone: UUID, scope: UndoScope
) -> list[NextStep]:
    """Return a step for each part that has to be stopped before it can be undone."""
    return [
        next_step(request, advice)
        for advice in chain.other_steps(undone, scope, is_whole=True)
        if advice.offer and advice.offer.scope is None
    ]
