"""Awa suggests a command only if it follows from the evidence, loses nothing, and doesn't overrule
the team's own code. A suggested bulk change also has a test that runs it beside bystanders.
"""

import ast
import re
from collections.abc import Iterator

from typer.main import get_command

from awa.apps.commands.main import app
from awa.batch.cli.equivalent_command import command_name
from awa.batch.kinds import KINDS
from tests.conventions.walk import SOURCE, files

CHANGES = "|".join([*map(command_name, KINDS), "undo", "continue", "submit-missing"])
# A text with a value filled in, the words of a command, or a function that spells one.
SUGGESTION = re.compile(
    rf"awa bulk (?:{CHANGES}) \S*\{{|'bulk', (?:'(?:{CHANGES})'|\*)|\b(?:bulk|command)_words\("
    r"|Command\('bulk |\bbulk_command\("
)
# The demo prints what it does itself.
NARRATIONS = {"apps/commands/demo.py", "apps/demo/demo.py"}


def expressions(code: str) -> Iterator[str]:
    """Yield the texts, lists and calls of a module, each on one line."""
    for node in ast.walk(ast.parse(code)):
        if isinstance(node, ast.Constant | ast.JoinedStr | ast.List | ast.Tuple | ast.Call):
            yield ast.unparse(node)


def test_every_module_that_suggests_a_bulk_change_is_tested_with_follow():
    suggesting = {
        str(path.relative_to(SOURCE))
        for path in files("*.py", folders=("src",))
        if "bulk" in (code := path.read_text()) and any(map(SUGGESTION.search, expressions(code)))
    }
    tests = "".join(path.read_text() for path in files("*.py", folders=("tests",)))
    followed = set(re.findall(r'\bsource="([\w/]+\.py)"', tests))
    assert suggesting - followed == NARRATIONS


# The code that volunteers advice to the person on call. Elsewhere, a suggestion continues or
# reverses the command that the user has just typed.
ADVISERS = ("monitoring/", "jobs/causes/", "jobs/cli/", "workflows/checking/", "queues/")
READING = {"show", "list", "count", "stats", "export", "check", "causes", "items", "depth", "watch"}
# Each change that an adviser may suggest, and the evidence that it needs.
EVIDENCE = {
    "bulk edit-args": "one unknown argument, and one missing parameter that accepts its value",
    "bulk move": "nobody runs the jobs in the default queue, and their task has another",
    "bulk retry": "the jobs have failed, and the text says to fix the cause first",
    "bulk set-kind": "none: the text names the command, but fills in no kind",
    "bulk unfreeze": "somebody has frozen all operations by hand",
    "cron change": "nobody runs the schedules' jobs, and their task's queue has a worker",
    "job cancel": "the job stops its key, and a retry brings it back",
    "job reschedule": "the user has asked to retry a job that is scheduled",
    "job retry": "the job stops its key, or keeps its workflow from being retried",
    "maintenance run": "no leader of this version runs",
    "queue resume": "somebody has paused the queue by hand, and jobs wait in it",
    "release pause": "the release fails while others succeed",
    "rule change": "a hold is about to expire, and the command extends it",
    "rule end": "the rule isn't declared in code, and isn't meant to stay",
    "rule hold": "these jobs fail while others succeed",
    "workflow remove-signal": "the user asks about a workflow that has rejected this signal",
}
# What deletes data, ends a session, skips the preview, or has to be guessed.
HARMFUL = re.compile(
    r"'--remove|--yes|--enforce|NEW_[A-Z]+|pg_terminate_backend|pip install"
    r"|REVOKE |SET default_transaction"
)
IRREVERSIBLE = {"bulk discard", "bulk erase", "bulk purge", "job discard", "cron remove"}


def suggestions() -> Iterator[tuple[str, str, str]]:
    """Yield the file, the command and the expression of each suggestion of a subcommand."""
    root = get_command(app)
    context = root.make_context("awa", [], resilient_parsing=True)
    groups = {name: root.get_command(context, name) for name in root.list_commands(context)}
    commands = {
        f"{name} {verb}"
        for name, group in groups.items()
        if hasattr(group, "list_commands")
        for verb in group.list_commands(context)
    }
    for path in files("*.py", folders=("src",)):
        tree = ast.parse(path.read_text())
        docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
        for node in ast.walk(tree):
            if isinstance(node, ast.Call):
                text = ast.unparse(node).replace("bulk_command(", "Command.of('bulk', ")
                found = re.findall(r"^Command\.of\('([\w-]+)', '([\w-]+)'", text)
            elif isinstance(node, ast.Constant) and node not in docstrings:
                text = str(node.value)
                found = re.findall(r"\bawa ([\w-]+) ([\w-]+)", text)
            else:
                continue
            for command in commands.intersection(map(" ".join, found)):
                yield str(path.relative_to(SOURCE)), command, text


def test_every_suggestion_follows_from_evidence_and_loses_nothing():
    changes = [found for found in suggestions() if found[1].split()[1] not in READING]
    advised = {command for path, command, _ in changes if path.startswith(ADVISERS)}
    assert advised == EVIDENCE.keys()
    assert not [
        text for _, command, text in changes if command in IRREVERSIBLE and "Command" in text
    ]
    harmful = {
        (str(path.relative_to(SOURCE)), found[0])
        for path in files("*.py", folders=("src",))
        if str(path.relative_to(SOURCE)).startswith(
            ("monitoring/", "jobs/causes/", "workflows/checking/")
        )
        for text in expressions(path.read_text())
        if (found := HARMFUL.search(text))
    }
    assert harmful == {("monitoring/fleet.py", "'--remove")}  # refused while the database has jobs
