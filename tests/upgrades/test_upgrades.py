"""An older version of Awa and this one use the same schema, as during a deploy or a rollback."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import orjson
import pytest

from tests.conftest import STORAGE

# The older version. After the first release, this is the tag of the previous release. Until then,
# it may be moved to a newer commit on the main branch if a change can't be made compatible.
OLDER_COMMIT = "3bfa4a4fc8145a16153c8b59bdd894ef7686b993"

ADVICE = f"""
An incompatible change? Programs of the previous version must work with the new schema:
- If the error is SchemaNotMigrated, raise SCHEMA_VERSION in src/awa/core/db/migrate.py.
- Keep the old signature of a function beside the new one, and add columns with a default.
- Add a migration instead of editing one.
CONTRIBUTING.md explains the rules ("Keep the schema compatible"). Before the first release, you can
also commit the change and then set OLDER_COMMIT in {Path(__file__).name} to that commit.
"""
ROOT = Path(__file__).parents[2]
PROGRAM = Path(__file__).with_name("program.py")
TIMEOUT_S = 240

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def _git(*arguments: str) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(["git", "-C", str(ROOT), *arguments], capture_output=True, check=False)


class Version:
    """A version of Awa, run from its source in processes of their own."""

    def __init__(self, source: Path, database_url: str) -> None:
        self._environment = {
            **os.environ,
            "PYTHONPATH": str(source),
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
    def working(self) -> Iterator[None]:
        """Run a worker during the block."""
        with subprocess.Popen(
            [sys.executable, str(PROGRAM), "work"],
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


OnDatabase = Callable[[str], Version]


@pytest.fixture(scope="module")
def older(tmp_path_factory: pytest.TempPathFactory) -> OnDatabase:
    """The older version."""
    if _git("cat-file", "-e", f"{OLDER_COMMIT}^{{commit}}").returncode:
        reason = f"the older version {OLDER_COMMIT[:12]} isn't in a git repository here"
        if os.environ.get("AWA_TEST_UPGRADES") == "required":
            pytest.fail(reason)
        pytest.skip(reason)
    folder = tmp_path_factory.mktemp("older")
    archive = _git("archive", OLDER_COMMIT, "src").stdout
    subprocess.run(["tar", "-x", "-C", str(folder)], input=archive, check=True)
    source = folder / "src"
    imported = Version(source, "").run("-c", "import awa; print(awa.__file__)")
    assert imported.startswith(str(source))
    return lambda url: Version(source, url)


def newer(url: str) -> Version:
    """Return this version."""
    return Version(ROOT / "src", url)


def test_older_program_works_beside_a_newer_worker(older: OnDatabase, database_url: str) -> None:
    with newer(database_url).working():
        older(database_url).run(str(PROGRAM), "use")


def test_newer_program_works_beside_an_older_worker(older: OnDatabase, database_url: str) -> None:
    """The older worker is started after the migration, and runs maintenance."""
    with older(database_url).working():
        newer(database_url).run(str(PROGRAM), "use")


def test_older_schema_can_be_migrated_while_programs_of_both_versions_use_it(
    older: OnDatabase, empty_database_url: str
) -> None:
    before, after = older(empty_database_url), newer(empty_database_url)
    before.migrate("--storage", STORAGE)
    with before.working():
        after.run(str(PROGRAM), "enqueue")
        after.migrate()
        assert before.migrate() == []
        assert after.migrate() == []
        after.run(str(PROGRAM), "use")
