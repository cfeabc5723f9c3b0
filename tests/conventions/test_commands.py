"""The make targets and the scripts of CI."""

import os
import re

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


def test_ci_script_runs_the_passes_of_make_ci():
    script = (ROOT / ".ci" / "run").read_text()
    in_script = " ".join(re.findall(r"^(?:make|for pass in) ([\w -]+)", script, re.M))
    (in_makefile,) = re.findall(r"^ci: (.*) ##", (ROOT / "Makefile").read_text(), re.M)
    assert in_script == f"setup {in_makefile}"
