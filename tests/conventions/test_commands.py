"""The make targets and the scripts of CI."""

import os
import re
import subprocess

import pytest

from tests.conventions.walk import ROOT

PROMISED = {
    "setup", "demo", "dev", "test", "unit", "lint", "types", "docs", "bench", "soak", "ci",
}  # fmt: skip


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


def test_ci_script_runs_all_of_make_ci():
    script = (ROOT / ".ci" / "run").read_text()
    (options,) = re.findall(r"^make (.*) ci$", script, re.M)
    left_out = [option.removeprefix("--assume-old=") for option in options.split()]
    assert [name for name in left_out if f"\nmake {name}\n" not in script] == []


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ([], []),
        (["SERVER=pg15", "STORAGE=canonical"], ["PG_BIN", "STORAGE"]),
    ],
)
@pytest.mark.parametrize("target", ["test", "unit"])
def test_variables_choose_the_server_and_the_storage(target, variables, expected, tmp_path):
    (tmp_path / "postgres").touch()
    command = ["make", "--dry-run", target, f"PG15_BIN={tmp_path}", *variables]
    outside_make = {name: value for name, value in os.environ.items() if name != "MAKEFLAGS"}
    printed = subprocess.check_output(command, cwd=ROOT, env=outside_make, text=True)
    assert re.findall(r"AWA_TEST_(\w+)=", printed) == expected
