"""`awa worker run`: start the worker processes under a supervisor, which passes signals on.

Each worker process runs the same command line. It finds its supervisor in the environment.
"""

import asyncio
import os
import socket
import sys
import traceback
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeAlias

import typer

from awa.apps.commands.script import Script, warn_if_script_failed
from awa.apps.commands.worker_burst import run_burst
from awa.apps.supervisor.forks import fork_ahead
from awa.apps.supervisor.health import serve_health
from awa.apps.supervisor.link import SupervisorLink
from awa.apps.supervisor.policy import Policy
from awa.apps.supervisor.supervisor import StartFailed, Stopped, Supervisor
from awa.apps.supervisor.terminal import on_ctrl_z
from awa.apps.worker.support.exceptions import is_port_taken
from awa.core.errors import AwaError
from awa.core.log_writer import is_output_full, never_stalling, writer
from awa.core.units.formatting import describe_exit, quantity
from awa.toolkit.cli import suggestions
from awa.toolkit.cli.errors import ErrorReport, Interrupted, ReportedError, describe, report_error
from awa.toolkit.cli.options import Options, take_options, without_passwords
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.signals import stop_on_hangup, until_stopped
from awa.toolkit.sockets import address_of

Start: TypeAlias = Callable[[], Coroutine[Any, Any, None]]

STOPPING: Final = "Stopping. Waiting for running jobs to finish."
UNFINISHED: Final = "Interrupted. Running jobs will run again, unless they have max_attempts=1."
LAST_WRITES_S: Final = 3.0
# -P keeps files of the working directory from hiding installed modules.
_PROGRAM: Final = (sys.executable, "-P", "-m", "awa")


def fork_processes(options: Options, count: int) -> Options:
    """Fork the first worker processes. The parent and each fork return their own options."""
    is_program = Path(sys.argv[0]).name in {"awa", "__main__.py"}
    if not is_program or tuple(take_options(sys.argv[1:])[1]) != options.arguments:
        return options  # forks would also continue the code of whoever has called the command
    if (url := options.database_url) and without_passwords(url) != url:
        return options  # `ps` would show it for them too
    if (command := fork_ahead(count)) is None:
        return options
    if not sys.flags.safe_path:
        del sys.path[0]
    sys.argv[1:] = command[len(_PROGRAM) :]
    return replace(take_options(sys.argv[1:])[0], arguments=options.arguments)


def supervise(
    options: Options,
    processes: int,
    listener: socket.socket | None,
    *,
    reload: bool = False,
    burst: bool = False,
    maintenance_apart: bool = False,
    policy: Policy | None = None,
) -> None:
    """Run worker processes until a signal. Raises the error of a worker that can't start.

    `listener` serves health checks and metrics. A `burst` also ends when no job is due or running.
    """
    out = Output(as_json=options.as_json)
    suggestions.pass_on()
    supervisor = Supervisor(
        _command(options), processes, policy, maintenance_apart=maintenance_apart
    )
    supervisor.health_url = address_of(listener) if listener else None
    start = _reloading(supervisor, out, options) if reload else supervisor.start
    if burst:
        start = partial(run_burst, supervisor, maintains=maintenance_apart)
    try:
        with never_stalling():
            stopped = asyncio.run(_supervise(supervisor, out, listener, start, burst=burst))
    except KeyboardInterrupt:
        raise Interrupted(UNFINISHED) from None
    except StartFailed as failure:
        raise _error_of(failure) from None
    writer.add(lambda: out.event({"stopped": stopped._asdict()}, stopped_words(*stopped)))
    if not writer.wait(None if burst else LAST_WRITES_S) and is_output_full():
        os._exit(0)  # Python would wait at its exit until somebody reads the output


def stopped_words(handed_back: int, killed: Sequence[int] = ()) -> str:
    """Return the last message of a worker. `killed` are the numbers of killed processes."""
    requeued = f" and requeued {quantity(handed_back, 'unfinished job')}" if handed_back else ""
    ends = [f"Worker process {number} didn't stop in time and was killed." for number in killed]
    return " ".join((f"Stopped{requeued}.", *ends))


@contextmanager
def report_errors(link: SupervisorLink, *, debug: bool) -> Iterator[None]:
    """Send errors of this worker process to its supervisor, which shows or logs them."""
    try:
        yield
    except BrokenPipeError:
        raise
    except Exception as error:
        warn_if_script_failed()  # it may be the cause
        if debug:
            traceback.print_exception(error, file=sys.stderr)
        if is_port_taken(error):
            link.send("port_taken", True)
        report = describe(error)
        link.send("failed", asdict(report))
        raise typer.Exit(report.status) from None


def _command(options: Options) -> Sequence[str]:
    """Return the command line of a worker process. The database is in the environment."""
    flags = {"--json": options.as_json, "--debug": options.debug}
    global_options = [flag for flag, is_given in flags.items() if is_given]
    if options.database_url or options.embedded:
        # The URL would show its password in `ps`.
        global_options.append(f"--database-url={suggestions.INHERITED_URL}")
    if options.database is not None:
        global_options.append(f"--database={options.database}")
    plain = *_PROGRAM, *global_options, *options.arguments
    return plain if Script.current is None else Script.current.command(fallback=plain)


def _reloading(supervisor: Supervisor, out: Output, options: Options) -> Start:
    from awa.apps.commands.reload import keep_reloading  # needs the extra `reload`

    def show(failure: StartFailed) -> None:
        if not isinstance(error := _error_of(failure), typer.Exit):
            report_error(error, as_json=options.as_json, debug=False)

    return partial(keep_reloading, supervisor, out, show)


async def _supervise(
    supervisor: Supervisor,
    out: Output,
    listener: socket.socket | None,
    start: Start,
    *,
    burst: bool,
) -> Stopped:
    """Run until a signal, and return how the processes ended."""
    with (
        until_stopped(out, STOPPING, end_now=supervisor.kill) as stop,
        on_ctrl_z(supervisor.suspend),
    ):
        stop_on_hangup(stop)
        async with serve_health(supervisor, listener):
            try:
                if await stop.begun(start()) and not burst:
                    await stop.wait()
            finally:
                stopped = await supervisor.stop()
    if stop.by_ctrl_c:
        raise Interrupted(stopped_words(*stopped))
    return stopped


def _error_of(failure: StartFailed) -> Exception:
    """Return the error to show if the first worker process couldn't start."""
    if failure.error is not None:
        return ReportedError(ErrorReport(**failure.error))
    if failure.exit_code >= 0:
        return typer.Exit(failure.exit_code)  # the application called sys.exit()
    return AwaError(f"the worker process {describe_exit(failure.exit_code)} while it started")
