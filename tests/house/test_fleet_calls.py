"""Interfaces call a service once. Only services loop over the databases of a fleet."""

import ast
import re

import pytest

from awa.apps.commands.table import PANELS
from awa.toolkit.hints import PER_DATABASE
from tests.house.walk import SOURCE

INTERFACE = re.compile(r"(^|/)(\w+_)?(client|cli|api|pages|panels)(\.py$|/)|^apps/commands/")
# The toolkit implements the calls, and a worker runs in each database.
EXEMPT = ("toolkit/", "apps/commands/worker")
FAN_OUT = {"each", "gather", "for_each", "SOLE"}
DATABASES = re.compile(r"(.+\.)?(_?databases|members|fleet|target|target_of\(.*\))(\.\w+\(\))?")
IN_TURN = {
    "apps/commands/bench.py": "measures one database at a time",
    "apps/commands/schema.py": "asks before it converts each storage",
    "batch/cli/operations.py": "asks before it purges the records of each database",
    "cron/cli.py": "shows the missed ticks of each database, and asks",
    "dead_letters/cli.py": "counts the dead letters of each database, and asks",
    "jobs/cli/enqueue.py": "shows the progress of each database",
    "queues/cli.py": "asks before it drains the queue of each database",
}
# Hints suggest these without --database.
OF_A_PROCESS = {"bench", "celery", "demo", "dev", "maintenance", "serve", "worker"}
OF_THE_FLEET = {"doctor", "enqueue", "migrate", "release", "status", "why"}


def interfaces() -> dict[str, str]:
    paths = {path.relative_to(SOURCE).as_posix(): path for path in SOURCE.rglob("*.py")}
    return {
        name: path.read_text()
        for name, path in paths.items()
        if INTERFACE.search(name) and not name.startswith(EXEMPT)
    }


def loops(source: str) -> list[str]:
    problems = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ImportFrom) and "fleet" in (node.module or ""):
            problems += [alias.name for alias in node.names if alias.name in FAN_OUT]
        elif isinstance(node, ast.For | ast.AsyncFor | ast.comprehension):
            problems += filter(DATABASES.fullmatch, [ast.unparse(node.iter)])
        elif isinstance(node, ast.Attribute) and ast.unparse(node) == "session.client.connection":
            problems.append("the connection of the first database")
    return problems


def test_no_interface_loops_over_databases() -> None:
    problems = {name: loops(source) for name, source in interfaces().items()}
    assert problems.keys() > {"queues/cli.py", "queues/client.py", "batch/pages/new.py"}
    assert {name: own for name, own in problems.items() if own} == {}, "see ARCHITECTURE.md"


def test_only_listed_commands_run_in_turn() -> None:
    assert {name for name, text in interfaces().items() if "run_in_turn(" in text} == set(IN_TURN)


def test_every_command_is_suggested_for_one_database_or_listed() -> None:
    commands = {name for panel in PANELS.values() for name in panel}
    assert commands - set(PER_DATABASE) == OF_A_PROCESS | OF_THE_FLEET, "see toolkit/hints.py"


@pytest.mark.parametrize(
    "source",
    [
        "from awa.toolkit.fleet import each",
        "for name, borrow in self._databases.items(): pass",
        "[member for member in served(request).members.values()]",
        "for name in target_of(request): pass",
        "session.client.connection()",
    ],
)
def test_loop_is_detected(source: str) -> None:
    assert loops(source)
