"""Imports follow the contracts in pyproject.toml, and test files are independent of each other."""

import re
import subprocess
import sys
from pathlib import Path

from tests.conventions.walk import ROOT, SOURCE, files, name_of

# Mutations run the tests themselves, and the stored texts come from the tests' tables of cases.
MAY_IMPORT_TESTS = ("tests/concurrency/mutations/", "tests/conventions/wording.py")
IMPORT = re.compile(r"(?m)^ *(?:from|import) (?:tests\b|\.)[\w., ]*(?:\([^)]*\))?")


def test_all_folders_with_modules_are_packages() -> None:
    """The import contracts don't see modules in a folder without `__init__.py`."""
    folders = {path.parent for path in SOURCE.rglob("*.py")}
    assert [folder for folder in folders if not (folder / "__init__.py").exists()] == []


def test_import_contracts_hold() -> None:
    lint_imports = Path(sys.executable).with_name("lint-imports")
    result = subprocess.run(
        [lint_imports, "--no-cache"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr


def test_test_files_are_not_imported() -> None:
    imports = [
        f"{name_of(path)}: {statement}"
        for path in files("*.py")
        if not name_of(path).startswith(MAY_IMPORT_TESTS)
        for statement in IMPORT.findall(path.read_text())
        if re.search(r"\btest_", statement)
    ]
    assert imports == [], "move helpers into a module of their subject, and fixtures to conftest.py"
