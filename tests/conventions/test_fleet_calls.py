"""Interfaces call a service once. Only services loop over the databases of a fleet."""

import ast
import re

import pytest

from awa.apps.commands.table import PANELS
from awa.toolkit.hints import PER_DATABASE
from tests.conventions.walk import SOURCE

INTERFACE = re.compile(r"(^|/)(\w+_)?(client|cli|api|pages|panels)(\.py$|/)|^apps/commands/")
# The toolkit implements the calls, and a worker runs in each database.
EXEMPT = ("toolkit/", "apps/commands/worker")
FAN_OUT = {"each", "gather", "for_each", "SOLE"}
DATABASES = re.compile(r"(.+\.)?(_?databases|members|fleet|target|target_of\(.*\))")
COLLECTING = {"sorted", "list", "tuple", "set", "dict", "enumerate", "reversed", "zip"}
# The number of calls in each file, and the reason.
IN_TURN = {
    "apps/commands/bench.py": (1, "measures one database at a time"),
    "apps/commands/schema.py": (1, "asks before it converts each storage"),
    "batch/cli/operations.py": (1, "asks before it purges the records of each database"),
    "cron/cli.py": (1, "shows the missed ticks of each database, and asks"),
    "jobs/cli/enqueue.py": (2, "shows the progress of each database"),
}
# Hints suggest these without --database.
OF_A_PROCESS = {"bench", "celery", "demo", "dev", "maintenance", "serve", "worker"}
OF_THE_FLEET = {"citus", "doctor", "enqueue", "migrate", "status"}


def interfaces() -> dict[str, str]:
    paths = {path.relative_to(SOURCE).as_posix(): path for path in SOURCE.rglob("*.py")}
    return {
        name: path.read_text()
        for name, path in paths.items()
        if INTERFACE.search(name) and not name.startswith(EXEMPT)
    }


def is_databases(node: ast.expr, aliases: set[str]) -> bool:
    match node:
        case ast.BoolOp(values=parts):
            return any(is_databases(part, aliases) for part in parts)
        case ast.Call(func=ast.Name(id=name), args=parts) if name in COLLECTING:
            return any(is_databases(part, aliases) for part in parts)
        case ast.Call(func=ast.Attribute(value=mapping, attr="items" | "keys" | "values")):
            return is_databases(mapping, aliases)
    return ast.unparse(node) in aliases or bool(DATABASES.fullmatch(ast.unparse(node)))


def loops(source: str) -> list[str]:
    nodes = list(ast.walk(ast.parse(source)))
    aliases = {
        ast.unparse(node.targets[0])
        for node in nodes
        if isinstance(node, ast.Assign) and is_databases(node.value, set())
    }
    problems = []
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and "fleet" in (node.module or ""):
            problems += [alias.name for alias in node.names if alias.name in FAN_OUT]
        elif isinstance(node, ast.For | ast.AsyncFor | ast.comprehension):
            if is_databases(node.iter, aliases):
                problems.append(f"line {node.iter.lineno}: {ast.unparse(node.iter)}")
        elif isinstance(node, ast.Attribute) and ast.unparse(node) == "session.client.connection":
            problems.append("the connection of the first database")
    return problems


def test_no_interface_loops_over_databases() -> None:
    problems = {name: loops(source) for name, source in interfaces().items()}
    assert problems.keys() > {"queues/cli.py", "queues/client.py", "batch/pages/new.py"}
    assert {name: own for name, own in problems.items() if own} == {}, (
        "see docs/internals/recipes/fleets.md"
    )


def test_only_listed_commands_run_in_turn() -> None:
    calls = {name: text.count("run_in_turn(") for name, text in interfaces().items()}
    listed = {name: count for name, (count, _) in IN_TURN.items()}
    assert {name: count for name, count in calls.items() if count} == listed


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
        "for name, borrow in sorted(session.databases.items()): pass",
        "chosen = session.databases\nfor borrow in chosen.values(): pass",
        "for borrow in (session.fleet or {}).values(): pass",
        "session.client.connection()",
    ],
)
def test_loop_is_detected(source: str) -> None:
    assert loops(source)
