"""Find out which databases a worker would use if a test started it.

Settings can depend on the command line and the environment, and a test may have changed them in
memory. So a new process runs this module, and loads them as a worker process does.
"""

import json
import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from django.conf import ENVIRONMENT_VARIABLE
from django.core.management.base import CommandError
from django.db import connections

LOAD_TIMEOUT_S: Final = 120

_DRAIN_HINT: Final = (
    "Run the jobs with awa.testing.drain_sync(client) in a TransactionTestCase, or with "
    "pytest.mark.django_db(transaction=True)."
)


def refuse_other_databases() -> None:
    """Raise CommandError unless a worker process would use the databases of this process."""
    own = _locations()
    for alias, location in _locations_in_new_process().items():
        if location != own.get(alias) and location["NAME"] != ":memory:":
            raise CommandError(
                "A worker can't start in this test, because its processes would load the settings "
                f"again, and DATABASES[{alias!r}] there isn't the test's database. {_DRAIN_HINT}"
            )


def _locations() -> dict[str, dict[str, str]]:
    return {alias: _location(database) for alias, database in connections.settings.items()}


def _location(database: dict[str, Any]) -> dict[str, str]:
    """Return the settings that select a database. They contain no password."""
    values = {key: database[key] for key in ("NAME", "HOST", "PORT")}
    for key in ("service", "dbname", "host", "hostaddr", "port"):
        values[key] = database["OPTIONS"].get(key)
    return {key: str(value or "") for key, value in values.items()}


def _locations_in_new_process() -> dict[str, dict[str, str]]:
    with TemporaryDirectory() as folder:
        report = Path(folder, "locations.json")  # not stdout, because settings may print
        try:
            subprocess.run(
                [sys.executable, "-P", "-m", __name__, str(report)],
                env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                timeout=LOAD_TIMEOUT_S,
                check=True,
            )
            locations: dict[str, dict[str, str]] = json.loads(report.read_text())
        except (subprocess.SubprocessError, OSError) as problem:
            module = os.environ.get(ENVIRONMENT_VARIABLE, "")
            raise CommandError(
                "A worker can't start in this test, because a new process couldn't load the "
                f"settings from {ENVIRONMENT_VARIABLE}={module!r}. {_DRAIN_HINT}"
            ) from problem
    return locations


if __name__ == "__main__":
    _report = Path(sys.argv[1])
    sys.argv[1:] = ["worker", "run"]
    if str(Path.cwd()) not in sys.path:
        sys.path.insert(0, str(Path.cwd()))
    _report.write_text(json.dumps(_locations()))
