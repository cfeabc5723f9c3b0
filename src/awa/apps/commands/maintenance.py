"""`awa maintenance run`: run maintenance without handlers."""

from functools import partial

import typer

from awa.apps.client.client import AsyncClient
from awa.apps.commands.script import warn_if_script_failed
from awa.apps.commands.supervise import report_errors, supervise
from awa.apps.commands.worker import HealthHost, HealthPort, work
from awa.apps.commands.worker_databases import exported_url
from awa.apps.fleet.fleet import Fleet
from awa.apps.supervisor.link import SupervisorLink
from awa.toolkit.cli.logs import LogFormatOption, configure_logging
from awa.toolkit.cli.options import options_of
from awa.toolkit.cli.session import run as run_command
from awa.toolkit.cli.session import run_client, whole_fleet
from awa.toolkit.sockets import listen

app = typer.Typer(
    help="Run maintenance: promotion, rescue, schedules and bulk operations.", no_args_is_help=True
)


@app.command("run")
def run(
    context: typer.Context,
    *,
    health_port: HealthPort = None,
    health_host: HealthHost = "",
    log_format: LogFormatOption = None,
) -> None:
    """Run maintenance until Ctrl-C or SIGTERM.

    If several processes run it, one leads and the others stand by.
    """
    options = options_of(context)
    configure_logging(log_format, debug=options.debug)
    warn_if_script_failed()
    if health_port is None:
        _maintain(context, None)
    elif link := SupervisorLink.from_environment():
        with report_errors(link, debug=options.debug):
            _maintain(context, link)
    else:  # as for a worker, a supervisor serves the port and runs this command again
        with exported_url(options):
            supervise(options, 1, listen(health_host, health_port))


def _maintain(context: typer.Context, link: SupervisorLink | None) -> None:
    options = options_of(context)
    maintain = partial(work, queues=(), roles=["maintenance"], link=link)
    if urls := whole_fleet(options, quiet=True):
        run_client(Fleet(urls), options, maintain, must_fit=False)
    elif link is not None:  # the supervisor has put the URL into the environment
        run_client(AsyncClient(), options, maintain, must_fit=False)
    else:
        run_command(context, maintain, AsyncClient, must_fit=False)
