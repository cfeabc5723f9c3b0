"""`awa job count` and `awa why`."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, Any, Final

import typer

from awa.core.command import Command
from awa.core.query.advising import remarks
from awa.core.query.redaction.masking import NO_MASK, hidden_in_output
from awa.core.query.rule_values import one_line
from awa.core.units.formatting import counted, quantity, share
from awa.jobs.causes import groups
from awa.jobs.causes.groups import Groups
from awa.jobs.causes.period import read_period
from awa.jobs.causes.remedies import Remedy
from awa.jobs.causes.why import Explanation, explain
from awa.toolkit.cli.activity import activity
from awa.toolkit.cli.options import given_values
from awa.toolkit.cli.output import Column, Output
from awa.toolkit.cli.search import SearchWords, read_search
from awa.toolkit.cli.session import Session, run

SHOWN_GROUPS: Final = 20


def count(
    context: typer.Context,
    words: SearchWords = None,
    *,
    by: Annotated[
        str, typer.Option(metavar="VALUE", help=f"One of {groups.BY_EXAMPLES} (every tag).")
    ] = "state",
    limit: Annotated[int, typer.Option(help="Maximum number of lines.", min=1)] = SHOWN_GROUPS,
    exact: Annotated[
        bool, typer.Option("--exact", help="Read all jobs instead of estimating large numbers.")
    ] = False,
) -> None:
    """Count the jobs of a search by kind, tag, argument, release or cause."""
    from awa.jobs.causes import grouping_advice  # slow to import, and `awa why` doesn't need it

    job_filter = read_search(context, words)
    groups.check_by(by, NO_MASK)  # a wrong name is reported without connecting

    async def work(session: Session) -> None:
        mask = hidden_in_output.get()
        async with activity(session.out, "Counting jobs"):
            counts = await session.call(
                groups.count_by, job_filter, by, mask=mask, limit=limit, exact=exact
            )
            warnings = await session.call(
                grouping_advice.about_groups, job_filter, counts, mask=mask, without=session.errors
            )
        if len(given_values(context, "--by")) > 1:
            warnings.append(f"Only the last --by counts, so the jobs are grouped by {by}.")
        if session.out.as_json:
            session.out.json(remarks.added(counts, warnings))
        else:
            _show_groups(session.out, counts)
            session.out.warn(warnings)

    run(context, work)


def _show_groups(out: Output, counts: Groups) -> None:
    def parts(group: groups.Group) -> Sequence[Mapping[str, Any]]:
        whole: list[dict[str, Any]] = [{**group, "jobs": groups.count_of(counts, group)}]
        return group.get("variants") or whole

    lines = [
        {
            "value": groups.label(group["value"]),
            "jobs": counted(part["jobs"]),
            "share": share(part["jobs"].jobs, counts["jobs"]),
            "error": one_line(part.get("error") or " "),
        }
        for group in counts["items"]
        for part in parts(group)
    ]
    columns = [
        Column("value", counts["by"].upper()),
        Column("jobs", "JOBS", right=True),
        Column("share", "SHARE", right=True),
        *([Column("error", "ERROR", elastic=True)] if counts["by"] == "cause" else []),
    ]
    if lines:
        out.listing(lines, columns, empty="")
    out.say(f"Total: {counted(groups.count_of(counts), 'job')}.")
    if more := counts["values"] - len(counts["items"]):
        out.say(f"To see {quantity(more, 'more value')}, raise --limit.", style="dim")
    if note := groups.estimate_note(counts):
        out.warn([f"{note} To count all, add --exact."])


def why(
    context: typer.Context,
    words: SearchWords = None,
    *,
    since: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="Such as 6h or 09:00. The default is the last hour."),
    ] = None,
    until: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="The end of the period, such as 2h or 09:30."),
    ] = None,
) -> None:
    """Find what recent failures have in common, compared with the jobs that succeed.

    Looks at scopes, tags, arguments, releases, kinds and queues, but never at hidden values.
    Changes nothing: the commands that it suggests show a preview and ask.
    """
    job_filter = read_search(context, words)
    period = read_period(since, until, None)

    async def work(session: Session) -> None:
        async with activity(session.out, "Comparing jobs"):
            mask = hidden_in_output.get()
            explanation = await session.call(explain, job_filter, mask=mask, period=period)
        warnings = job_filter.warnings()
        if not explanation["failures"]:
            warnings = await session.call(remarks.about, job_filter, without=session.errors)
        if session.out.as_json:
            session.out.json(remarks.added(explanation, warnings))
        else:
            session.out.warn(warnings)
            _show_explanation(session.out, explanation)

    run(context, work)


def _show_explanation(out: Output, explanation: Explanation) -> None:
    def offer(remedy: Remedy) -> None:
        for title, command in _steps(remedy):
            out.say(f"  {title}")
            out.suggest("    ", command, style="cyan")

    out.stored(explanation["summary"])
    if explanation["verdict"]:
        out.say("")
        out.say(explanation["verdict"], style="bold")
        offer(explanation)
    for finding in explanation["findings"]:
        out.say("")
        out.say(finding["sentence"], style="bold")
        if finding["caveat"]:
            out.warn([f"  {finding['caveat']}"])
        offer(finding)


def _steps(remedy: Remedy) -> Iterator[tuple[str, Command]]:
    if remedy["hold"]:
        yield "Hold these jobs:", Command.of("rule", "hold", remedy["hold"])
    if (release := remedy["release"]) and not release.startswith("-"):
        pause = Command.of("release", "pause", release)
        yield "Stop the workers of this release from claiming:", pause
    if remedy["retry"]:
        retry = Command.of("bulk", "retry", remedy["retry"], "--dead-letters", "include")
        yield "Retry the failed jobs after the fix:", retry
