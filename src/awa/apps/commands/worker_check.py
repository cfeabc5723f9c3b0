"""`awa worker check`: ask the supervisors on this host whether their workers are healthy."""

import socket
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Annotated, Final

import orjson
import typer

from awa.apps.supervisor.health import run_dir
from awa.core.errors import AwaError, ValidationError
from awa.toolkit.cli.options import options_of
from awa.toolkit.cli.output import Output

TIMEOUT_S: Final = 15.0


class WorkerUnhealthy(AwaError):
    """A worker on this host isn't healthy, or there is none."""

    code = "unhealthy"


def check(
    context: typer.Context,
    *,
    ready: Annotated[
        bool, typer.Option("--ready", help="Check whether all worker processes can run jobs.")
    ] = False,
    pid: Annotated[
        int | None, typer.Option(metavar="PID", help="Check only the worker with this process id.")
    ] = None,
) -> None:
    """Exit with 0 if the workers of this user on this host are healthy, otherwise with 1.

    It checks what /healthz reports, or /readyz with --ready.
    """
    if name := options_of(context).member:
        raise ValidationError(
            "this command checks worker processes, not a database",
            hint=f"leave out --database, or run: awa --database {name} doctor",
        )
    page = "/readyz" if ready else "/healthz"
    healthy = []
    problems = []
    warnings = []
    for path in sorted(run_dir().glob(f"worker-{'*' if pid is None else pid}.sock")):
        try:
            problem, its_warnings = _ask(path, page)
        except ConnectionRefusedError:  # left by a killed supervisor
            path.unlink(missing_ok=True)
            continue
        worker = int(path.stem.removeprefix("worker-"))
        if problem is None:
            healthy.append(worker)
            warnings += [f"worker {worker}: {warning}." for warning in its_warnings]
        else:
            problems.append(f"worker {worker}: {problem}")
    if problems:
        raise WorkerUnhealthy("; ".join(problems))
    if not healthy:
        raise WorkerUnhealthy("no worker is running on this host")
    names = ", ".join(map(str, healthy))
    noun = "process" if len(healthy) == 1 else "processes"
    out = Output(as_json=options_of(context).as_json)
    if warnings:
        document = {"healthy": healthy, "warnings": warnings}
        out.result(document, f"Running, but with problems ({noun} {names}).")
    else:
        out.result({"healthy": healthy}, f"Healthy ({noun} {names}).")


def _ask(path: Path, page: str) -> tuple[str | None, list[str]]:
    """Return why a worker isn't healthy or None, and its warnings.

    Raises ConnectionRefusedError.
    """
    connection = HTTPConnection("localhost")
    connection.sock = socket.socket(socket.AF_UNIX)
    try:
        connection.sock.settimeout(TIMEOUT_S)
        connection.sock.connect(str(path))
        connection.request("GET", page)
        response = connection.getresponse()
        document = orjson.loads(response.read())
        if response.status == HTTPStatus.OK:
            return None, document.get("warnings", [])
        return document["error"]["message"], []
    except TimeoutError, HTTPException, ConnectionResetError:
        return "the supervisor doesn't respond", []
    finally:
        connection.close()
