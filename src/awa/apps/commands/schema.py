"""`awa migrate` and `awa storage`."""

import asyncio
import sys
from functools import partial
from typing import Annotated

import typer

from awa.core.command import Command
from awa.core.db.catalog import LANES, Storage
from awa.core.db.convert import convert_to_lanes
from awa.core.db.migrate import migrate as apply_pending
from awa.core.db.migrate import pending, render_sql
from awa.core.db.pool import connect
from awa.core.errors import NotConfirmed, invalid_field
from awa.core.fleet import leaving, nodes
from awa.core.fleet.gather import Databases
from awa.core.fleet.growth import Growth
from awa.core.fleet.growth import preview as preview_growth
from awa.core.query.advising import remarks
from awa.core.settings import Settings
from awa.core.units.formatting import quantity
from awa.monitoring import fleet as monitoring
from awa.toolkit.cli.errors import Interrupted
from awa.toolkit.cli.fleet import check_all_done
from awa.toolkit.cli.options import options_of
from awa.toolkit.cli.output import Output, confirm
from awa.toolkit.cli.session import (
    Session,
    connections,
    database,
    run,
    run_in_turn,
    whole_fleet,
)

_fleet_option = partial(typer.Option, rich_help_panel="In a fleet")


def migrate(
    context: typer.Context,
    *,
    sql: Annotated[
        bool, typer.Option("--sql", help="Print the SQL for an empty database without applying it.")
    ] = False,
    storage: Annotated[
        Storage | None,
        typer.Option(
            "--storage",
            help="The storage engine of a new schema: lanes (the default) or canonical.",
            show_default=False,
        ),
    ] = None,
    only_pending: Annotated[
        bool, typer.Option("--pending", help="List the pending migrations without applying them.")
    ] = False,
    preview: Annotated[
        bool, _fleet_option("--preview", help="Only show the effects of a change of members.")
    ] = False,
    yes: Annotated[
        bool, _fleet_option("--yes", help="Add databases to a fleet without confirmation.")
    ] = False,
    drain: Annotated[
        str | None,
        _fleet_option(metavar="NAME", help="Send new jobs to the other databases of the fleet."),
    ] = None,
    undrain: Annotated[
        str | None, _fleet_option(metavar="NAME", help="Send new jobs to this database again.")
    ] = None,
    remove: Annotated[
        str | None,
        _fleet_option(
            metavar="NAME", help="Take a database out of the fleet, unless it has open jobs."
        ),
    ] = None,
) -> None:
    """Create or upgrade the schema. In a fleet, migrate one database after the other."""
    options = options_of(context)
    out = Output(as_json=options.as_json)
    steps = {"--remove": remove, "--drain": drain, "--undrain": undrain}
    fleet_steps = [(flag, name) for flag, name in steps.items() if name is not None]
    if preview and not fleet_steps:
        fleet_steps.append(("--preview", ""))
    try:
        if fleet_steps:
            flag, name = fleet_steps[0]
            urls = whole_fleet(options)
            if not urls or len(fleet_steps) > 1 or sql or only_pending or storage:
                raise invalid_field(flag, "needs a whole fleet, and no other option")
            asyncio.run(_fleet_step(out, connections(urls), flag, name, preview=preview))
        elif sql and out.as_json:
            out.json({"sql": render_sql(storage or LANES)})
        elif sql:
            sys.stdout.write(render_sql(storage or LANES))  # unchanged, for a file or psql
        elif urls := whole_fleet(options):
            asyncio.run(_migrate_fleet(out, connections(urls), storage, only_pending, yes))
        else:
            with database(options) as url:
                asyncio.run(_migrate_one(out, url, storage, only_pending))
            if options.member and not only_pending:
                out.say("New databases join the fleet when you migrate without --database.")
    except KeyboardInterrupt:
        raise Interrupted("Interrupted. Run the command again to continue.") from None


async def _fleet_step(
    out: Output, databases: Databases, flag: str, name: str, *, preview: bool
) -> None:
    if flag == "--preview":
        growth = await preview_growth(databases)
        _show_growth(out, growth)
        out.result(growth._asdict(), "Nothing was changed.")
    elif flag == "--remove":
        await _remove(out, databases, name, preview=preview)
    else:
        is_draining = flag == "--drain"
        warnings = await leaving.drain(databases, name, is_draining=is_draining, preview=preview)
        words = (
            f"The database {name} is draining. When its jobs have ended, run: "
            f"{Command.of('migrate', '--remove', name)}"
            if is_draining
            else f"The database {name} gets new jobs again."
        )
        result = {"database": name, "draining": is_draining, "preview": preview}
        out.result(remarks.added(result, warnings), "Nothing was changed." if preview else words)


def _show_growth(out: Output, growth: Growth) -> None:
    names = ", ".join(growth.adding)
    if not names:
        out.say("All listed databases are members already.")
    elif not growth.effects:
        out.say(f"Adding {names} affects no open jobs with keys, no schedules and no limits.")
    else:
        out.say(f"Adding {names} affects keys, schedules or limits, which apply per database.\n")
    for effect in growth.effects:
        out.say(effect["title"], style="yellow")
        out.say(f"{effect['next_step']}\n")


def _confirm_growth(out: Output, growth: Growth) -> None:
    names = ", ".join(growth.adding)
    if not out.can_ask:
        affected = ", ".join(effect["code"].replace("_", " ") for effect in growth.effects)
        raise NotConfirmed(
            f"adding {names} needs confirmation, because it affects {affected}",
            hint="add --yes to confirm",
            details=growth._asdict(),
        )
    confirm(out, f"Add {names} to the fleet?")


async def _remove(out: Output, databases: Databases, name: str, *, preview: bool) -> None:
    removal = await leaving.remove(databases, name, preview=preview)
    words = (
        f"The database {name} has no open jobs, and has left the fleet. Take it off all lists."
        if removal["checked"]
        else f"The database {name} has left the fleet. Its jobs weren't checked."
    )
    result = remarks.added({**removal, "preview": preview}, leaving.left_behind(removal))
    out.result(result, "Nothing was changed." if preview else words)


async def _migrate_one(out: Output, url: str, storage: Storage | None, only_pending: bool) -> None:
    async with await connect(url) as conn:
        if only_pending:
            names = await pending(conn, storage)
            words = "\n".join(f"would apply {name}" for name in names)
            out.result({"pending": names}, words or "No migrations are pending.")
            return
        names = await apply_pending(conn, storage, report=out.say)
    if out.as_json:
        out.json({"applied": names})


async def _migrate_fleet(
    out: Output, databases: Databases, storage: Storage | None, only_pending: bool, yes: bool
) -> None:
    previewed: dict[str, object] = {}

    def ask(growth: Growth) -> None:
        previewed.update(growth._asdict())
        _show_growth(out, growth)
        if not yes:
            _confirm_growth(out, growth)

    def report(name: str, words: str) -> None:
        out.say(f"{name}: {words}")

    if not only_pending:
        migrated = await nodes.migrate_all(databases, storage, report, on_growth=ask)
        for name, part in migrated.items():
            for label in part.get("received", ()):
                out.say(f"{name}: received {label}")
        findings = await monitoring.control_findings(databases)
        warnings = [f"{finding.title}. {finding.next_step}" for finding in findings]
        members = ", ".join(f"{name} (node {part['node']})" for name, part in migrated.items())
        result = remarks.added({"databases": migrated, **previewed}, warnings)
        out.result(result, f"The fleet is {'migrated' if warnings else 'ready'}: {members}.")
        for name in await monitoring.without_workers(databases):
            out.say(f"No worker runs in {name} yet. Check that workers list it.", style="yellow")
        return
    outcome = await nodes.pending_in_all(databases, storage)
    for name, names in outcome.results.items():
        report(name, f"would apply {', '.join(names)}" if names else "up to date")
    if out.as_json:
        parts = {name: {"pending": names} for name, names in outcome.results.items()}
        out.json({"databases": parts})
    check_all_done(list(databases), outcome.errors)


app = typer.Typer(help="Show or convert the storage engine.", no_args_is_help=True)

_WORDS = {
    "lanes": "append-only lanes; claiming and completing a job updates no row",
    "canonical": "one ordinary table: claims and completions update the job's row",
}


@app.command("status")
def status(context: typer.Context) -> None:
    """Show which storage the schema has, and how much it holds."""
    run(context, _status)


async def _status(session: Session) -> None:
    for out, row in await session.parts(monitoring.storage):
        engine = row["storage"]
        about = row["rows_about"]
        size = "size not estimated yet"
        if about is not None:
            size = f"about {quantity(about, 'row')} in lanes"
        words = f"{engine}: {_WORDS[engine]}.\n{size}, {row['bytes'] / 1e6:,.1f} MB"
        if engine == "canonical":
            words += "\nTo convert it to lanes, stop all workers and run: awa storage convert"
        out.result(row, words)


@app.command("convert")
def convert(
    context: typer.Context,
    yes: Annotated[bool, typer.Option("--yes", help="Don't ask for confirmation.")] = False,
) -> None:
    """Convert canonical storage to lanes, in one transaction. Stop all workers first."""
    run_in_turn(context, lambda session: _convert(session, yes=yes))


async def _convert(session: Session, *, yes: bool) -> None:
    out = session.out
    if not yes:
        confirm(
            out,
            "Convert to lanes? Privileges on the schema's tables must be granted again afterwards.",
        )
    session.if_interrupted = "Interrupted. The schema was not changed."

    def say(words: str) -> None:
        if not out.as_json:
            out.say(f"{words} …", style="dim")

    async with session.connection() as conn:
        converted = await convert_to_lanes(
            conn, stale_s=Settings.from_env().runtime_stale_s, say=say
        )
    by_state = ", ".join(f"{jobs:,} {state}" for state, jobs in sorted(converted.by_state.items()))
    out.result(
        {"storage": "lanes", "jobs": converted.jobs, "by_state": converted.by_state},
        f"Converted: {quantity(converted.jobs, 'job')} before and after ({by_state or 'none'}).",
    )
