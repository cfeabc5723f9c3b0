"""The releases of Awa, run from their source in processes of their own."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

import orjson
import pytest

# Oldest first. Add each new release. Never remove or replace one to get around a failure.
RELEASES = (
    "86e5bdf7201e541352b36a374a69b61b12d40f8b",  # 0.1
    "0dffc37851cdd4126d665045e3e50d21720f6edb",  # 0.2
    "ce6fe0d797f7d2939339519472c11144671bbf8f",  # 0.2.1
    "7c86e4afe6db3e49bdf4b55f7daebd5ceb1306fc",  # 0.3
    "ecda541f57691cea15213a088422c61f88065175",  # 0.3.1
    "4b4719a6fa2ecedfdb6b2e97e29883e78d24954d",  # 0.4.0
    "82254c89633bff19d5378d89f52d6e1420465194",  # 0.5.0
    "a5843dc1c3f2805c087876d40a67c065734dd970",  # 0.5.1
    "06795520889021a81613274e9784f7c2edfbb76a",  # 0.6.0
    "3b9c25d41749a58d75c3adf41f24e0381daf5fb4",  # 0.6.1
    "dbca8ee06bba60affc9676e3a76b056eb35f5323",  # 0.7.0
    "37d4732372cc8d039702499520d0991d4f5494a0",  # 0.8.0
    "4e5050236ed0546c9f9ee78f4626451ef02ead45",  # 0.9.0
    "8a936206441af4e21887be1655ae2aa8cea463ee",  # 0.10.0
    "1771e7604c9d33f31e97c6ac6fc7cb24893ca5c1",  # 0.11.0
    "57219c48f7a0b1e089c8082a69d9f1f268628138",  # 1.0.0
    "08b2a3b8c930ecebea583de03f0fefb6b163bffc",  # 1.1.0
    "509b420fb5695b6386949db77632fab2557a2544",  # 1.2.0
    "92b1adcad43ec4dec7165a12faa60c89d22a70e3",  # 2.0.0
)
# The release whose programs must work beside this version.
OLDER_COMMIT = RELEASES[-1]
# The releases since 1.0.0.
STABLE = RELEASES[15:]
WITH_WORKFLOWS = RELEASES[3:]

ADVICE = """
An incompatible change? Programs of the previous version must work with the new schema:
- If the error is SchemaNotMigrated, raise SCHEMA_VERSION in src/awa/core/db/migrate.py.
- Add first, and remove one release later: keep what it calls, and give new columns a default.
- Add a migration instead of editing one.
docs/internals/recipes/sql.md explains the rules ("Keep the schema compatible").
"""
ROOT = Path(__file__).parents[2]
CHECKOUTS = ROOT / ".cache" / "releases"
PROGRAM = Path(__file__).with_name("program.py")
TIMEOUT_S = 240


def as_cases(releases):
    """Return releases as cases of a test. All are long, except the first and the last three."""
    quick = (releases[0], *releases[-3:])
    return [pytest.param(one, marks=[pytest.mark.long] * (one not in quick)) for one in releases]


@cache
def check_out(commit: str) -> Path:
    """Return a folder with the source of a release. Test processes share it, and its bytecode."""
    folder = CHECKOUTS / commit
    if not folder.exists():
        _unpack(commit, folder)
    where = "import importlib.util as u; print(u.find_spec('awa').origin)"
    assert Version(folder, "").run("-c", where).startswith(str(folder))
    return folder


def _unpack(commit: str, folder: Path) -> None:
    command = ["git", "-C", str(ROOT), "archive", commit, "src"]
    archive = subprocess.run(command, capture_output=True, check=False)
    if archive.returncode:
        reason = f"the release {commit[:12]} isn't in a git repository here"
        if os.environ.get("AWA_TEST_UPGRADES") == "required":
            pytest.fail(reason)
        pytest.skip(reason)
    CHECKOUTS.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CHECKOUTS) as unpacked:
        subprocess.run(["tar", "-x", "-C", unpacked], input=archive.stdout, check=True)
        try:
            Path(unpacked).rename(folder)
        except OSError:
            if not folder.exists():  # otherwise, another process was faster
                raise


class Version:
    """A checkout of Awa with a database."""

    def __init__(self, checkout: Path, database_url: str) -> None:
        self._environment = {
            **os.environ,
            "PYTHONPATH": os.pathsep.join((str(checkout / "src"), str(ROOT))),
            "AWA_DATABASE_URL": database_url,
        }

    def run(self, *arguments: str) -> str:
        """Run a Python command and return its output."""
        ran = subprocess.run(
            [sys.executable, *arguments],
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        if ran.returncode:
            pytest.fail(f"{ran.stdout}{ran.stderr}{ADVICE}", pytrace=False)
        return ran.stdout

    def migrate(self, *options: str) -> list[str]:
        """Run `awa migrate` and return what it applied."""
        applied: list[str] = orjson.loads(self.run("-m", "awa", "--json", "migrate", *options))[
            "applied"
        ]
        return applied

    @contextmanager
    def working(self, program: Path = PROGRAM) -> Iterator[None]:
        """Run a worker during the block."""
        with subprocess.Popen(
            [sys.executable, str(program), "work"],
            env=self._environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as process:
            try:
                assert process.stdout is not None
                assert process.stdout.readline() == "started\n", ADVICE
                yield
                process.communicate(timeout=TIMEOUT_S)  # closes stdin, which ends it
            finally:
                process.kill()
        assert process.returncode == 0, ADVICE


def newer(url: str) -> Version:
    """Return this version."""
    return Version(ROOT, url)
