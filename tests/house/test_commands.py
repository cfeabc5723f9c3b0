"""The make targets and the scripts of CI."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.house.walk import ROOT

PROMISED = {
    "setup", "demo", "dev", "test", "unit", "lint", "types", "docs", "bench", "soak", "ci",
}  # fmt: skip
TESTS = """
from pathlib import Path

def test_fails_once():
    ran = Path("ran").exists()
    Path("ran").touch()
    assert ran

def test_always_fails():
    assert False
"""


def test_all_makefile_targets_are_described():
    makefile = (ROOT / "Makefile").read_text()
    targets = set(re.findall(r"^\.PHONY: (\S+)$", makefile, re.M))
    explained = set(re.findall(r"^([a-z0-9-]+):.*## \S", makefile, re.M))
    assert targets == explained
    assert targets >= PROMISED


def test_ci_runs_the_test_command_of_the_readme():
    script = ROOT / ".ci" / "run"
    assert os.access(script, os.X_OK)
    for text in (script.read_text(), (ROOT / "README.md").read_text()):
        assert re.search(r"^make test\b", text, re.M)


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("listed", "chosen", "status", "repeated"),
    [
        ("test_it.py::test_fails_once  # slow disk", "once", 0, True),
        ("test_it.py::test_always_fails  # slow disk", "always", 1, True),
        ("test_it.py::test_fails_once  # slow disk", "once or always", 1, False),
        ("test_it.py::test_fails_once", "once", 1, False),
        ("", "once", 1, False),
    ],
    ids=["listed", "fails again", "another fails", "no reason", "not listed"],
)
def test_ci_repeats_only_listed_tests(tmp_path, listed, chosen, status, repeated):
    script = shutil.copy(ROOT / ".ci" / "repeat", tmp_path)
    (tmp_path / "flaky.txt").write_text(listed)
    (tmp_path / "test_it.py").write_text(TESTS)
    tests = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-p", "xdist"]
    ran = subprocess.run(
        [sys.executable, script, *tests, "-k", chosen],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (ran.returncode, "slow disk" in ran.stdout) == (status, repeated), ran.stdout


def test_flaky_tests_exist_and_are_neither_proofs_nor_stress_tests():
    listed = (ROOT / ".ci" / "flaky.txt").read_text()
    for path, name in re.findall(r"^([^#\s]+)::(\w+)", listed, re.M):
        assert f"def {name}(" in (ROOT / path).read_text()
        assert not path.startswith(("tests/proofs/", "tests/stress/"))
