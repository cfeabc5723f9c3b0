"""The compared job queues: their Python environments, and how to start their programs.

Other queues are installed in fixed versions into environments in `bench/.envs`. The product doesn't
depend on them. Graphile Worker is left out unless `node` is Node.js 26 or newer.
"""

import compileall
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from bench.cpu import process_cpu_s

HERE = Path(__file__).parent
ENVS = HERE / ".envs"
INSTALL_TIMEOUT_S = 600
RUN_TIMEOUT_S = 900
STOP_TIMEOUT_S = 10
NODE = "node"
NODE_MIN_VERSION = (26, 0)
TRAFFIC_RUNNER = "traffic_runner"  # one program for all systems
SEQUENTIAL_RUNNER = "sequential_runner"
STAND_INS = "BENCH_STAND_INS"
OTHER_SOURCE = "BENCH_OTHER_SOURCE"


class BenchError(Exception):
    """A measurement failed. The message contains the reason."""


@dataclass(frozen=True, slots=True)
class System:
    """A job queue: its name in the table, its program, and the packages to install.

    Awa needs none. `interpreter` is the command of another Python or of Node.js, if the packages need one.
    `source` is the folder with the `release` of Awa that runs instead of this checkout.
    """

    name: str
    runner: str
    requirements: tuple[str, ...] = ()
    interpreter: str = sys.executable
    source: Path | None = None
    release: str = ""

    @property
    def folder(self) -> Path:
        """The folder of its packages."""
        return ENVS / self.name.lower().replace(" ", "-")

    @property
    def version(self) -> str:
        """The version of another queue, from its first requirement."""
        return re.split("==|@", self.requirements[0])[-1]

    def python(self) -> Path:
        """Return the path of its Python. The first use creates the environment."""
        if not self.requirements:
            return Path(sys.executable)
        _install(self)
        return self.folder / "bin" / "python"

    def command(self) -> list[str]:
        """Return the command that starts its program. The first use creates the environment."""
        if self.interpreter != NODE:
            return [str(self.python()), str(HERE / "runners" / f"{self.runner}.py")]
        _install(self)
        return [NODE, str(HERE / "runners" / f"{self.runner}.mjs")]

    def or_stand_in(self) -> System:
        """Return Awa's program under the name of this system, for tests without the other
        packages. Awa's own programs need none, and stay as they are.
        """
        if not os.environ.get(STAND_INS) or self.name == AWA.name:
            return self
        runner = self.runner if self.runner in (TRAFFIC_RUNNER, SEQUENTIAL_RUNNER) else AWA.runner
        return replace(AWA, name=self.name, runner=runner)


AWA = System("awa", "awa_runner")
AWA_CANONICAL = System("awa canonical", "awa_canonical_runner")
PGQUEUER = System("PgQueuer", "pgqueuer_runner", ("pgqueuer[asyncpg]==2.5.0", "uvloop==0.24.0"))
AWA_PG = System("awa-pg", "awa_pg_runner", ("awa-pg==0.6.9",))
OBAN = System("Oban", "oban_runner", ("oban==0.7.0",))
GRAPHILE = System("Graphile Worker", "graphile_runner", ("graphile-worker@0.18.1",), NODE)
PROCRASTINATE = System("procrastinate", "procrastinate_runner", ("procrastinate==3.12.0",))
OTHER_QUEUES = (PGQUEUER, AWA_PG, OBAN, GRAPHILE, PROCRASTINATE)


def node_systems() -> tuple[System, ...]:
    """Return the systems for Node.js, or none if it is missing or too old."""
    if GRAPHILE.or_stand_in().interpreter != NODE:
        return (GRAPHILE,)
    if shutil.which(NODE) is None:
        return ()
    output = subprocess.run([NODE, "--version"], capture_output=True, text=True, check=False).stdout
    return (GRAPHILE,) if tuple(map(int, re.findall(r"\d+", output))) >= NODE_MIN_VERSION else ()


@contextmanager
def released(commit: str) -> Iterator[System]:
    """Yield a release of Awa, whose source comes from the Git history."""
    command = ["git", "-C", str(HERE.parent), "archive", commit, "src"]
    archive = subprocess.run(command, capture_output=True, check=False)
    if archive.returncode:
        raise BenchError(f"the release {commit[:8]} isn't in a git repository here")
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
        compile_source(Path(folder, "src"))
        yield replace(AWA, source=Path(folder, "src"), release=commit)


def compile_source(folder: Path) -> None:
    """Write the bytecode, as pip has done for the other queues.

    Otherwise Awa's worker compiles its modules in the first drain, or in each if it can't cache them.
    """
    compileall.compile_dir(folder, quiet=1)


class Running:
    """A running program. It ends with the `with` block."""

    def __init__(self, system: System, request: dict[str, Any]) -> None:
        self._system = system
        self._request = request
        self._errors = tempfile.TemporaryFile("w+")  # noqa: SIM115 - closed in __exit__
        self._process = subprocess.Popen(
            [*system.command(), json.dumps(request)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
            text=True,
            env=_environment_variables(system),
        )
        self._watchdog = threading.Timer(RUN_TIMEOUT_S, self._process.kill)
        self._watchdog.daemon = True
        self._watchdog.start()

    def cpu_s(self) -> float:
        """Return the CPU time of the program in seconds."""
        return process_cpu_s(self._process.pid)

    def event(self, name: str) -> dict[str, Any]:
        """Wait for an event.

        Raises BenchError with the end of stderr if the program fails first.
        """
        assert self._process.stdout is not None
        for line in self._process.stdout:
            output: dict[str, Any] = json.loads(line)
            if output["event"] == name:
                return output
        self._process.wait(STOP_TIMEOUT_S)
        raise BenchError(f"{self._system.name} {self._request['command']}: {self._last_error()}")

    def result(self) -> dict[str, Any]:
        """Wait for the end of the program, and return its result."""
        return self.event("result")

    def finish(self) -> dict[str, Any]:
        """Close its standard input, which ends a continuous program, and return its result."""
        assert self._process.stdin is not None
        self._process.stdin.close()
        return self.result()

    def _last_error(self) -> str:
        self._errors.seek(0)
        lines = [line for line in self._errors.read().splitlines() if line.strip()]
        return lines[-1] if lines else f"ended with exit code {self._process.returncode}"

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._watchdog.cancel()
        if self._process.poll() is None:
            self._process.kill()
        self._process.wait(STOP_TIMEOUT_S)
        for pipe in (self._process.stdin, self._process.stdout, self._errors):
            if pipe is not None:
                pipe.close()


@contextmanager
def running(system: System, command: str, url: str, **request: Any) -> Iterator[Running]:
    """Start a program. The block can wait for its events."""
    with Running(system.or_stand_in(), {"command": command, "url": url, **request}) as runner:
        yield runner


def run(system: System, command: str, url: str, **request: Any) -> dict[str, Any]:
    """Start a program and wait for its result."""
    with running(system, command, url, **request) as runner:
        return runner.result()


def _install(system: System) -> None:
    """Create the environment of a system. It is installed again if the versions change."""
    folder, wanted = system.folder, "\n".join(system.requirements)
    made = folder / "requirements.txt"
    if made.exists() and made.read_text() == wanted:
        return
    shutil.rmtree(folder, ignore_errors=True)
    if shutil.which(system.interpreter) is None:
        raise BenchError(f"{system.name} needs {system.interpreter}")
    if system.interpreter == NODE:
        folder.mkdir(parents=True)
        installer = ["npm", "install", "--prefix", str(folder), "--no-audit", "--ignore-scripts"]
    else:
        _run_installer([system.interpreter, "-m", "venv", str(folder)], system)
        installer = [str(folder / "bin" / "python"), "-m", "pip", "install"]
    _run_installer([*installer, "--quiet", *system.requirements], system)
    made.write_text(wanted)


def _run_installer(command: list[str], system: System) -> None:
    """Run an installation without the version constraints of the project."""
    done = subprocess.run(
        command,
        capture_output=True,
        text=True,
        check=False,
        timeout=INSTALL_TIMEOUT_S,
        env=_environment_variables(system),
    )
    if done.returncode != 0:
        last = (done.stderr.strip() or done.stdout.strip() or "no message").splitlines()[-1]
        raise BenchError(f"{system.name} could not be installed: {last}")


def _environment_variables(system: System) -> dict[str, str]:
    """Return the environment variables of a program.

    Other systems get neither our version constraints nor our import path, because one of their
    packages is also named `awa`.
    """
    kept_from_peers = ("PIP_CONSTRAINT", "PIP_BUILD_CONSTRAINT", "PYTHONPATH")
    kept = {
        name: value
        for name, value in os.environ.items()
        if not system.requirements or name not in kept_from_peers
    }
    if system.source is not None:
        kept["PYTHONPATH"] = str(system.source)
    if system.interpreter == NODE:
        return kept | {"BENCH_PACKAGES": str(system.folder)}
    # pyenv installs the command of each version, but it works only for selected ones.
    version = Path(system.interpreter).name.removeprefix("python")
    return kept | ({"PYENV_VERSION": version} if system.interpreter != sys.executable else {})
