"""`awa release …`: list releases, and pause or resume their workers."""

from typing import Annotated, Any, Final

import typer

from awa.core.checks import PAGE_DEFAULT_ROWS, PAGE_MAX_ROWS, check_release
from awa.core.command import Command
from awa.core.query.searching.search_words import word
from awa.core.settings import Settings
from awa.releases import service
from awa.releases.service import Release
from awa.toolkit.cli.output import Column, short_time
from awa.toolkit.cli.session import Session, in_session

app = typer.Typer(help="List releases, and pause or resume their workers.", no_args_is_help=True)


def _check_name(release: str) -> str:
    return check_release(release)


ReleaseName = Annotated[
    str,
    typer.Argument(metavar="RELEASE", help="The AWA_RELEASE of the workers.", callback=_check_name),
]
Reason = Annotated[str | None, typer.Option(help="Why, shown in the timeline.")]

_COLUMNS: Final = (
    Column("release", "RELEASE", plain=True),
    Column("deployed", "DEPLOYED", optional=True),
    Column("last_seen", "LAST SEEN", minor=True),
    Column("workers", "WORKERS", right=True),
    Column("crashes", "CRASHES", right=True),
    Column("queues", "QUEUES", minor=True),
    Column("paused", "", elastic=True, wrap=True),
)


@app.command("list")
@in_session
async def list_releases(
    session: Session,
    limit: Annotated[
        int, typer.Option(metavar="N", help="Maximum number of rows.", min=1, max=PAGE_MAX_ROWS)
    ] = PAGE_DEFAULT_ROWS,
) -> None:
    """List the releases that workers have reported, current ones first."""
    stale_after_s = Settings.from_env().stale_after_s
    rows = await session.call(service.list_releases, limit, stale_after_s=stale_after_s)
    session.out.listing(
        rows if session.out.as_json else [_line(row) for row in rows],
        _COLUMNS,
        empty="No worker has reported a release. Set AWA_RELEASE when you start one.",
    )


@app.command("pause")
@in_session
async def pause(
    session: Session,
    release: ReleaseName,
    reason: Reason = None,
    allow_unknown: Annotated[
        bool,
        typer.Option(
            "--allow-unknown", help="Pause it even if none of its workers has started yet."
        ),
    ] = False,
) -> None:
    """Stop the workers of a release from claiming jobs. Running jobs finish."""
    row = await session.call(
        service.pause,
        release,
        None,
        reason,
        allow_unknown=allow_unknown,
        stale_after_s=Settings.from_env().stale_after_s,
    )
    words = f"The workers of the release {release} claim no more jobs. Running jobs finish."
    session.out.result(row, words)
    if row["deployed_at"] is not None:
        count = Command.of("job", "count", word("release", release), "--by", "kind")
        session.out.suggest("To see what they have run: ", count, style="dim")


@app.command("resume")
@in_session
async def resume(session: Session, release: ReleaseName, reason: Reason = None) -> None:
    """Let the workers of a release claim jobs again."""
    row = await session.call(
        service.resume, release, reason, stale_after_s=Settings.from_env().stale_after_s
    )
    session.out.result(row, f"The workers of the release {release} claim jobs again.")


def _line(row: Release) -> dict[str, Any]:
    paused = f"{'' if row['paused'] else 'partly '}paused by {row['paused_by']}"
    reason = f": {row['paused_reason']}" if row["paused_reason"] else ""
    return {
        **row,
        "deployed": row["deployed_at"] and short_time(row["deployed_at"]),
        "last_seen": row["last_seen_at"] and short_time(row["last_seen_at"]),
        "paused": paused + reason if row["paused_at"] else "",
    }
