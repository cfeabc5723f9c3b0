"""The CPU time of a process that defines a task, and of the help, next to Procrastinate's."""

import os
import resource
import subprocess
import tempfile
from functools import partial

from bench.arena import Arena
from bench.figures import in_turns, median
from bench.peers import AWA, PROCRASTINATE, System
from bench.wanted import Figure

RUNS_PER_ROUND = 7
CLIENTS = {
    "awa": "import awa; app = awa.AsyncClient('postgresql://localhost/shop')",
    "procrastinate": "import procrastinate as p; app = p.App(connector=p.PsycopgConnector())",
}
TASK = "\n@app.task(queue='email')\nasync def send_email(to: str, copies: int = 1) -> None: ..."


def measure(arena: Arena) -> dict[str, Figure]:
    """Start the programs of both systems in turns."""
    figures = {}
    systems = {"own": AWA, "other": PROCRASTINATE.played()}
    with tempfile.TemporaryDirectory() as cache:
        for key in ("startup-import", "startup-help"):
            starts = {name: partial(_cpu_ms, one, key, cache) for name, one in systems.items()}
            in_turns(1, starts)  # compiles the bytecode
            seen = in_turns(arena.rounds * arena.scaled(RUNS_PER_ROUND, 1), starts)
            figures[key] = Figure(median(seen["own"]), "ms", median(seen["other"]))
    return figures


def _cpu_ms(system: System, key: str, cache: str) -> float:
    package = system.runner.removesuffix("_runner")
    is_help = key == "startup-help"
    arguments = ["-m", package, "--help"] if is_help else ["-c", CLIENTS[package] + TASK]
    command = [system.python(), *arguments]
    variables = os.environ | {"PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": cache}
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(command, env=variables, capture_output=True, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1000
