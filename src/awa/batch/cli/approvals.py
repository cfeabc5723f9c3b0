"""`awa bulk approve`, `reject` and `policy`."""

from typing import Annotated

import typer
from rich.console import Group
from rich.text import Text

from awa.batch import fleet, service
from awa.batch.cli.control import OperationId
from awa.batch.cli.flags import Follow, Reason
from awa.batch.cli.render import watch
from awa.batch.request import approval, wording
from awa.core.units import times
from awa.core.units.formatting import exact_span
from awa.toolkit.cli.flags import Yes
from awa.toolkit.cli.output import confirm, fields_table
from awa.toolkit.cli.preview import breakdown_lines
from awa.toolkit.cli.session import Session, in_session, run
from awa.toolkit.cli.values import wrong


@in_session
async def approve(
    session: Session,
    operation_id: OperationId,
    *,
    reason: Reason = None,
    yes: Yes = False,
    follow: Follow = False,
) -> None:
    """Approve an operation that somebody else has submitted. At a terminal, it asks first."""
    row = await session.call(service.counted, operation_id)
    out = session.out
    request = row["approval"]
    if request and approval.is_requested(request) and not out.as_json:
        facts = {
            "jobs": wording.selection(row),
            **{f"change: {name.lower()}": text for name, text in approval.new_values(row).items()},
            "requested by": request["requested_by"],
            "reason": row["reason"],
            "needs approval": f"because {request['why']}",
        }
        breakdown = breakdown_lines(request["breakdown"] or {}, approval.BREAKDOWN_MAX_VALUES)
        out.show(Group(*breakdown, fields_table(facts), Text(approval.title(row), "bold")))
        out.warn(approval.warnings(row))
        if out.can_ask and not yes:
            confirm(out, "Approve?")
    row = await session.call(service.approve, row["id"], reason=reason)
    out.warn(row.get("warnings", ()))
    if follow:
        await watch(session, row["id"])
    else:
        out.result(row, f"Approved. To watch it: awa bulk watch {operation_id}")


@in_session
async def reject(session: Session, operation_id: OperationId, reason: Reason = None) -> None:
    """Reject an operation that waits for an approval, which ends it."""
    row = await session.call(service.reject, operation_id, reason=reason)
    session.out.result(row, f"Operation {operation_id} is rejected.")


def policy(
    context: typer.Context,
    *,
    irreversible: Annotated[
        bool, typer.Option("--irreversible", help="For operations that can't be undone.")
    ] = False,
    kinds: Annotated[
        list[str] | None,
        typer.Option(
            "--op-kind",
            metavar="KIND",
            help="For this kind or command, and all others with its effect. Repeat it for several.",
        ),
    ] = None,
    more_than: Annotated[
        int | None, typer.Option(min=0, metavar="N", help="For operations of more than N jobs.")
    ] = None,
    expire_after: Annotated[
        str | None, typer.Option(metavar="DURATION", help="How long a request lasts. Default: 24h.")
    ] = None,
    trusted_roles: Annotated[
        list[str] | None,
        typer.Option(
            "--trust-role",
            metavar="ROLE",
            help="A database role that may act for named callers, such as the role of awa serve.",
        ),
    ] = None,
    off: Annotated[bool, typer.Option("--off", help="Require no approvals.")] = False,
    reason: Annotated[str | None, typer.Option(help="The reason for the change.")] = None,
) -> None:
    """Show which operations need a second approver. With options, the owner replaces the policy."""
    has_condition = bool(irreversible or kinds or more_than is not None)
    if off and has_condition:
        raise wrong("--off", "--off can't be combined with a condition")
    if not has_condition and (expire_after or trusted_roles or (reason and not off)):
        message = "the options replace the policy; add --irreversible, --op-kind or --more-than"
        raise wrong("--irreversible", message)
    expiry = times.duration(expire_after or "24h")
    if expiry is None:
        raise wrong("--expire-after", f"--expire-after is {expire_after!r}, expected 30m or 24h")

    async def work(session: Session) -> None:
        if off or has_condition:
            await session.parts(
                fleet.replace_policy,
                irreversible=irreversible,
                kinds=kinds or (),
                more_than=more_than,
                expiry_seconds=expiry.total_seconds(),
                trusted_roles=trusted_roles or (),
                reason=reason,
            )
        for out, stored in await session.parts(fleet.policy):
            words = approval.policy_in_words(stored)
            if stored is not None:
                words += f"\nRequests expire after {exact_span(stored['expiry_seconds'])}."
                words += f" Trusted roles: {', '.join(['the owner', *stored['trusted_roles']])}."
            out.result({"enabled": stored is not None, **(stored or {})}, words)

    run(context, work)
