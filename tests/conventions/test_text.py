"""Rules for the content of files: no SQL in Python, a docstring per module, nothing specific to one
machine.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conventions.walk import ROOT, SOURCE, files, name_of, written_files

STATEMENT = re.compile(
    r"^\s*(--[^\n]*\n\s*)*("
    r"SELECT\b|select\s[^.]*\b(from|awa\.|pg_)|"
    r"(?i:insert\s+into|delete\s+from|update\s+\S+\s+set|truncate\s+table|with\s+\w+\s+as\s*\(|"
    r"(create|alter|drop)\s+(or\s+replace\s+)?(table|index|function|view|schema|database|role|type)))"
)
MAY_CONTAIN_SQL = {
    "core/query/sql": "converts filters to SQL",
    "core/db/catalog": "generates calls of SQL functions",
}
MACHINE_SPECIFIC = re.compile(
    r"pythonhosted\.org|pypi\.org/simple|registry\.npmjs\.org|(extra-)?index-url|BEGIN [A-Z ]*PRIVATE KEY"
)
PINNED = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*==[A-Za-z0-9.]+")


def strings_outside_docstrings(nodes: list[ast.AST]) -> Iterator[tuple[int, str]]:
    docstrings = {
        id(node.value)
        for node in nodes
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    }
    for node in nodes:
        if not isinstance(node, ast.Constant) or id(node) in docstrings:
            continue
        if isinstance(node.value, str):
            yield node.lineno, node.value
        elif isinstance(node.value, bytes):
            yield node.lineno, node.value.decode("latin-1")


def faults_of(path: Path) -> Iterator[str]:
    tree = ast.parse(path.read_text())
    nodes = list(ast.walk(tree))
    if tree.body and not ast.get_docstring(tree):
        yield "1 has no docstring"
    if SOURCE in path.parents and not str(path.relative_to(SOURCE)).startswith((*MAY_CONTAIN_SQL,)):
        for line, text in strings_outside_docstrings(nodes):
            if STATEMENT.match(text):
                yield f"{line} has SQL: {text.strip()[:60]}"


def test_modules_have_a_docstring_and_no_sql() -> None:
    """One test checks both, because parsing the files takes seconds."""
    assert [f"{name_of(path)}:{fault}" for path in files("*.py") for fault in faults_of(path)] == []


@pytest.mark.parametrize(
    ("text", "is_statement"),
    [
        ("SELECT 1", True),
        ("select id from awa.jobs", True),
        ("\n  -- why\n  INSERT INTO awa.ring VALUES (1)", True),
        ("WITH picked AS (SELECT 1)", True),
        ("update awa.queue_meta set paused = true", True),
        ("Select a queue.", False),
        ("Update the priority of a job", False),
        ("Delete finished operations", False),
        ("Create the schema, or bring it up to date", False),
    ],
)
def test_sql_statements_are_distinguished_from_sentences(text: str, is_statement: bool) -> None:
    assert bool(STATEMENT.match(text)) is is_statement


def test_files_contain_no_local_paths_and_addresses() -> None:
    checkout = str(ROOT) if len(ROOT.parts) > 2 else None
    found = []
    for path in written_files():
        if path == Path(__file__):
            continue
        text = path.read_text(errors="replace")
        if MACHINE_SPECIFIC.search(text) or (checkout and f"{checkout}/" in text):
            found.append(name_of(path))
    assert found == []


def test_constraints_contain_only_names_and_versions() -> None:
    lines = (ROOT / "constraints.txt").read_text().splitlines()
    assert lines
    assert [line for line in lines if not PINNED.fullmatch(line)] == []


def test_lines_have_no_trailing_spaces() -> None:
    """The formatter checks Python files. This test checks SQL, templates and documentation too."""
    found = [
        f"{name_of(path)}:{number}"
        for path in files("*.sql", "*.html", "*.css", "*.js", "*.md")
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if line != line.rstrip()
    ]
    assert found == []
