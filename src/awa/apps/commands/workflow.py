"""`awa workflow …`, with the check of new code against open workflows."""

from typing import Annotated, Any, Final

import typer
from rich.padding import Padding
from rich.text import Text

from awa.core.errors import Conflict
from awa.core.units.formatting import quantity
from awa.jobs.cli.workflow import show
from awa.toolkit.cli.options import options_of
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.progress import progress
from awa.toolkit.cli.session import Session, run_client
from awa.workflows import cli

app = typer.Typer(help="Show, signal and check workflows.", no_args_is_help=True)
app.command("show")(show)
app.command("signal")(cli.signal)
app.command("remove-signal")(cli.remove_signal)

_TITLES: Final = {
    "mismatch": "doesn't fit",
    "error": "raises an error",
    "missing": "is missing",
    "not_reached": "is recorded, but isn't reached",
    "undecided": "is recorded, and may still be reached",
    "changed": "has changed, and doesn't run again",
    "would_fail": "would fail",
    "would_start": "is a new call",
}
_MARKS: Final = {"problem": ("✗", "red"), "warning": ("!", "yellow"), "note": ("→", "cyan")}
_EXPLANATIONS: Final = {
    "not_reached": "A workflow stops if it misses a step or a child, unless `removed` names it. "
    'If other calls of its function remain, keep it under `if not await awa.patched("…"):`.',
    "undecided": "The check runs no new call, so it can't tell whether one is added or replaces a "
    "recorded call. A replacement would repeat that call's effect, such as a charge.",
}


@app.command("check")
def check(
    context: typer.Context,
    client: Annotated[
        str,
        typer.Argument(metavar="MODULE:CLIENT", help="The new code, such as myapp.jobs:client."),
    ],
    *,
    strict: Annotated[
        bool, typer.Option("--strict", help="Also refuse recorded steps that may not be reached.")
    ] = False,
    certain: Annotated[bool, typer.Option("--certain", help="The same as --strict.")] = False,
) -> None:
    """Replay open workflows against new code, without running a step or writing anything.

    Exits with 0 if all fit, with 4 if some don't, and with 1 or 2 if they couldn't be checked.
    """
    from awa.apps.commands.importing import import_error
    from awa.apps.commands.worker import load_client
    from awa.apps.commands.worker_databases import exported_url, select_databases

    options = options_of(context)
    with exported_url(options):
        loaded = load_client(client)
        try:
            loaded._load_tasks()
        except Exception as error:
            raise import_error("the tasks", error) from error
        chosen = select_databases(loaded, options)
        run_client(
            chosen, options, lambda session: _check(session, strict or certain), must_fit=False
        )


async def _check(session: Session[Any], strict: bool) -> None:
    from awa.workflows.checking import check as checking
    from awa.workflows.checking import fleet

    out = session.out
    tasks = session.client.tasks
    databases = session.client._databases
    ids = await fleet.open_ids(databases, tasks, out.database)
    report = checking.Report()
    replayed = 0
    if total := sum(map(len, ids.values())):
        with progress(out, "Replaying", total, "workflows") as bar:
            bar.at(0)
            async for jobs in fleet.replay(databases, tasks, ids, report):
                bar.at(replayed := replayed + jobs)
    findings = report.findings()
    _list(out, findings)
    refused = report.unfit
    if strict:
        refused += report.doubtful
    if out.as_json:
        numbers = {
            name: getattr(report, name) for name in ("checked", "unfit", "doubtful", "undecided")
        }
        out.json(numbers | {"findings": findings})
    checked = quantity(report.checked, "open workflow")
    if refused:
        hint = "change the code, or let these workflows end before you deploy it"
        raise Conflict(f"the code doesn't fit {refused:,} of {checked}", hint=hint)
    if strict and report.undecided:
        remedy = next(finding["hint"] for finding in findings if finding["type"] == "undecided")
        hint = f"{remedy}; or let these workflows end before you deploy"
        raise Conflict(f"the check can't tell for {report.undecided:,} of {checked}", hint=hint)
    if report.doubtful:
        out.warn([f"No mismatches in {checked}, but warnings for {report.doubtful:,}."])
    elif report.undecided:
        out.warn(
            [f"No mismatches in {checked}, but the check can't tell for {report.undecided:,}."]
        )
    else:
        out.say(f"The code fits {checked}." if total else "No workflow is open.", style="green")


def _list(out: Output, findings: list[dict[str, Any]]) -> None:
    for finding in findings:
        subject = f"{finding['kind']}: {finding['step']}" if finding["step"] else finding["kind"]
        ids = ", ".join(map(str, finding["ids"]))
        if finding["workflows"] > len(finding["ids"]):
            ids += ", …"
        count = f"  {quantity(finding['workflows'], 'workflow')}: {ids}"
        title = f" {subject} {_TITLES[finding['type']]}"
        out.show(Text.assemble(_MARKS[finding["severity"]], (title, "bold"), (count, "dim")))
        for words in filter(
            None, (finding["detail"], finding["hint"] and f"Hint: {finding['hint']}")
        ):
            out.show(Padding(Text(words), (0, 0, 0, 2), expand=False))
    for kind, explanation in _EXPLANATIONS.items():
        if any(finding["type"] == kind for finding in findings):
            out.say(f"\n{explanation}")
    if findings:
        out.say("")
