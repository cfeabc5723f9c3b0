"""`awa doctor`: check the installation and the running system."""

import asyncio
from typing import Annotated, Final

import typer
from rich.console import Group
from rich.padding import Padding
from rich.text import Text

from awa.core.errors import AwaError, marked
from awa.core.fleet.gather import unnamed
from awa.core.settings import Settings
from awa.monitoring.diagnosing.version_findings import about_versions
from awa.monitoring.doctor import examine
from awa.monitoring.findings import Finding, Severity, by_severity, report
from awa.monitoring.fleet import joined
from awa.monitoring.notifying.receivers import check_receivers
from awa.toolkit.cli.errors import describe
from awa.toolkit.cli.options import find_fleet, options_of
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.session import connections, database, hiding_secrets, run_client
from awa.toolkit.cli.suggestions import in_same_database
from awa.toolkit.client import ClientBase


class Unhealthy(AwaError):
    """The installation has a problem."""

    code = "unhealthy"


_STYLES: Final = {
    Severity.OK: "green",
    Severity.NOTE: "blue",
    Severity.WARNING: "yellow",
    Severity.PROBLEM: "bold red",
}


@hiding_secrets()
def doctor(
    context: typer.Context,
    *,
    test_notices: Annotated[
        bool, typer.Option("--test-notices", help="Also send a test notice to each receiver.")
    ] = False,
) -> None:
    """Check the server, the schema, the workers and the queues."""
    options = options_of(context)
    if urls := find_fleet(options):
        is_whole = options.member is None
        installed, running, errors = asyncio.run(examine(connections(urls), is_whole=is_whole))
        installed[:0] = [_problem(unnamed(name, error)).of(name) for name, error in errors.items()]
    else:
        with database(options) as url:
            try:
                installed, running, _ = run_client(
                    ClientBase(url), options, lambda session: session.call(examine), must_fit=False
                )
            except AwaError as error:
                installed = [_problem(error)]
                running = []
    installed += about_versions()
    tested = asyncio.run(check_receivers(Settings.from_env())) if test_notices else []
    installed += tested
    out = Output(as_json=options.as_json)
    findings = [*installed, *running]
    if not out.as_json:
        findings = [it for it in joined(findings) if it.needs_attention or it in tested]
    _show(out, by_severity(findings))
    if any(finding.severity is Severity.PROBLEM for finding in installed):
        raise Unhealthy("the installation has problems", hint="follow the steps listed above")


def _problem(error: AwaError) -> Finding:
    description = describe(error)
    title = description.message
    return Finding(error.code, Severity.PROBLEM, title, next_step=description.hint or "")


def _show(out: Output, findings: list[Finding]) -> None:
    diagnosis = report(findings)
    findings = diagnosis["findings"]
    if out.as_json:
        completed = [finding.with_commands(in_same_database).json() for finding in findings]
        out.json({**diagnosis, "findings": completed})
        return
    for finding in findings:
        out.show(_lines(finding))
    gap = "\n" if findings else ""
    out.say(f"{gap}{diagnosis['summary']}.")


def _lines(finding: Finding) -> Group:
    """Return the severity and the title, and the details below."""
    indent = max(map(len, Severity)) + 2
    weight = "" if finding.severity in (Severity.OK, Severity.NOTE) else "bold"
    title = Text.assemble(
        (finding.severity.ljust(indent), _STYLES[finding.severity]),
        f"{finding.database}: " if finding.database else "",
        (marked(finding.title), weight),
    )
    details = [Text(marked(finding.detail)), Text(finding.next_step), Text(finding.command, "cyan")]
    if finding.offer:
        details += [Text(finding.offer.purpose), Text(finding.offer.command, "cyan")]
    return Group(
        title, *(Padding(text, (0, 0, 0, indent), expand=False) for text in details if text)
    )
