"""`awa job causes`: why jobs fail."""

from typing import Annotated, Any

import typer

from awa.core.command import Command
from awa.core.query.advising import remarks, reruns
from awa.core.query.filter import JobFilter
from awa.core.query.finding.causes import Cause, merged
from awa.core.query.finding.variants import label
from awa.core.query.searching.filter_arguments import bulk_command
from awa.core.units.formatting import counted
from awa.jobs.causes.failures import failure_causes
from awa.toolkit.cli.output import Output, short_time
from awa.toolkit.cli.search import complete_kind, complete_queue
from awa.toolkit.cli.session import Session, run

OnlyKind = Annotated[
    str | None, typer.Option(help="Only of this kind.", autocompletion=complete_kind)
]
OnlyQueue = Annotated[
    str | None, typer.Option(help="Only in this queue.", autocompletion=complete_queue)
]

_STATES = {"available": "due for another attempt", "dead": "in dead letters"}


def list_causes(
    context: typer.Context,
    *,
    queue: OnlyQueue = None,
    kind: OnlyKind = None,
    limit: Annotated[int, typer.Option(help="Maximum number of causes.", min=1)] = 10,
) -> None:
    """Group failed and retryable jobs by their last error."""
    options = {"queue": queue, "kind": kind}
    terms = {name: value for name, value in options.items() if value is not None}
    JobFilter.parse(terms)  # invalid options are reported without connecting

    async def work(session: Session) -> None:
        parts = await session.parts(failure_causes, queue=queue, kind=kind)
        out = session.out
        if out.as_json:
            for database_out, (groups, warnings) in parts:
                database_out.json(remarks.added({"items": merged(groups)[:limit]}, warnings))
            return
        causes = merged(group for _, (groups, _) in parts for group in groups)
        has_copies = bool(causes) and await session.call(reruns.should_exclude)
        for cause in causes[:limit]:
            _show(out, cause, terms, has_copies=has_copies)
        if causes[limit:]:
            out.say(f"There are {len(causes):,} causes. To see more, raise --limit.", style="dim")
        elif parts and not causes:
            out.say("No jobs are failing.")
            out.warn(remarks.in_all([{"warnings": warnings} for _, (_, warnings) in parts]))

    run(context, work)


def _show(out: Output, cause: Cause, terms: dict[str, str], *, has_copies: bool) -> None:
    error = f"{cause['error_kind'] or 'Error'}: {label(cause) or 'no message'}"
    out.stored(f"{counted(cause['jobs'], 'job')}: {error}", style="bold")
    states = ", ".join(
        f"{counted(jobs)} {_STATES.get(state, state)}" for state, jobs in cause["states"].items()
    )
    out.say(f"  {states}; {', '.join(cause['kinds'][:3])} in {', '.join(cause['queues'][:3])}")
    if cause["since"] and cause["last_at"]:
        out.say(f"  first seen {short_time(cause['since'])}, last {short_time(cause['last_at'])}")
    search: dict[str, Any] = terms | {"error_fingerprint": cause["fingerprint"]}
    if has_copies:
        search["ties_none"] = [reruns.TIE]
    if cause["variants"]:
        out.say("  The messages differ, and may need different fixes:", style="yellow")
    for variant in cause["variants"]:
        out.stored(f"  {counted(variant['jobs'], 'job')}: {variant['error']}")
        if variant["contains"]:
            narrowed = search | {"error_contains": variant["contains"]}
            out.suggest("    ", _retry_command(cause, narrowed), style="dim")
    has_rest = any(variant["contains"] is None for variant in cause["variants"])
    if has_rest:
        out.say("  To retry all jobs with this cause, whatever their message:")
    if has_rest or not cause["variants"]:
        out.suggest("  ", _retry_command(cause, search), style="dim")
    out.say("")


def _retry_command(cause: Cause, search: dict[str, Any]) -> Command:
    """Return the command that retries the counted jobs, but none that was cancelled on purpose."""
    states = ["failed", "retryable"]
    if "available" in cause["states"]:
        retry = bulk_command("retry", search | {"states": [*states, "available"]}, "--available")
    else:
        retry = bulk_command("retry", search | {"states": states})
    return retry.plus("--dead-letters", "include") if "dead" in cause["states"] else retry
