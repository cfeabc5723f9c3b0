"""Help, hints and pages use one vocabulary. Older spellings work, but aren't shown."""

import ast
import re
from pathlib import Path

import pytest

import awa as package
from awa.apps.commands import former_spellings
from tests.docs.commands import commands

SOURCE = Path(package.__file__).parent
OLDER = re.compile(
    "|".join(rf"(?<![/\w]){re.escape(name)}(?![\w/-])" for name in former_spellings.COMMANDS)
    + r"|retry-from-dlq|purge-dlq|--to-queue|--(spread|shift)-seconds"
    + r"|operations (are )?on hold|(Hold|Release) all operations|Cancel this operation"
)
# They define the older commands, or recognise them.
EXEMPT = (
    "apps/commands/former_spellings.py",
    "dead_letters/cli.py",
    "management/commands/awa.py",
    "schedule_findings.py",  # --to-queue is the current spelling for schedules
    "migrations/",
    "kinds/coverage.py",
    "kind_traits.sql",
)
SHOWN = {
    path: command
    for path, command in commands()
    if not any(f"{path} ".startswith(f"awa {name} ") for name in former_spellings.COMMANDS)
}


def texts_of(path):
    text = path.read_text()
    if path.suffix != ".py":
        return [text]
    if not OLDER.search(text):  # which saves parsing most files
        return []
    nodes = list(ast.walk(ast.parse(text)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    strings = (node for node in nodes if isinstance(node, ast.Constant) and node not in docstrings)
    return [str(node.value) for node in strings]


def test_hints_and_pages_mention_no_older_spelling():
    found = [
        f"{path.relative_to(SOURCE)}: {match[0]}"
        for path in SOURCE.rglob("*")
        if path.suffix in {".py", ".html", ".sql", ".js"}
        and not any(name in path.as_posix() for name in EXEMPT)
        for text in texts_of(path)
        for match in OLDER.finditer(text)
    ]
    assert found == []


def test_help_has_sentences_and_one_name_for_each_option():
    for path, command in SHOWN.items():
        options = [one for one in command.params if not one.hidden]
        assert not command.hidden, path
        assert re.match(r"[A-Z]\w*,? \S+.*\.", " ".join(command.help.split())), path
        assert not OLDER.search(" ".join([command.help, *(one.help or "" for one in options)]))
        for option in options:
            assert len([name for name in option.opts if name.startswith("--")]) <= 1, path
            if "--reason" in option.opts:
                assert not option.help.startswith("Only"), path
            if "--queue" in option.opts:
                assert not path.startswith(("awa bulk", "awa rule")), path


@pytest.mark.parametrize("group", ["", "bulk", "batch-ops", "queue", "dlq"])
def test_older_commands_are_not_listed(bare, group):
    listed = re.findall(r"^  ([a-z][\w-]+)  ", bare(*group.split(), "--help").out, re.MULTILINE)
    assert listed
    assert not {f"{group} {name}".strip() for name in listed} & former_spellings.COMMANDS.keys()


def test_older_option_is_the_same_option(awa):
    rerun = ["--json", "bulk", "rerun", "kind:a", "--yes"]
    assert awa(*rerun, "--queue", "b").document["spec"] == {"queue": "b"}
    assert awa(*rerun, "--queue", "b", "--to", "c").code == 2
    assert awa("dlq", "purge", "--reason", "a", "--because", "b", "--yes").code == 2
    rule = awa("--json", "rule", "move", "kind:a", "--queue", "b", "--yes").document
    assert rule["spec"]["queue"] == "b"
    assert "--queue" not in awa("bulk", "rerun", "--help").out


def test_queue_stats_are_sentences(awa, rows):
    rows("SELECT awa.enqueue('k', '{}', 'mail') FROM generate_series(1, 3)")
    awa("queue", "pause", "mail", "--by", "ada", "--reason", "outage")
    lines = awa("queue", "stats", "mail").out.splitlines()
    assert lines[0] == "The queue mail is paused."
    assert re.fullmatch(r"It was paused by ada at .+: “outage”\.", lines[1])
    assert {"Waiting: 3 jobs (3 available).", "No worker serves it."} <= set(lines)
