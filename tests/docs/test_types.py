"""mypy and pyright accept the example application in strict mode, and reject invalid calls."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conventions.walk import ROOT


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("checker", ["mypy", "pyright"])
def test_strict_type_checker_finds_exactly_the_invalid_calls(
    checker: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.copytree(ROOT / "examples/fastapi/shop", tmp_path / "shop")
    shutil.copy(ROOT / "examples/fastapi/test_shop.py", tmp_path)
    for sample in ("typed_calls.py", "typed_runbook.py", "typed_workflows.py"):
        shutil.copy(Path(__file__).with_name(sample), tmp_path)
    strict = {"typeCheckingMode": "strict", "reportUnnecessaryTypeIgnoreComment": True}
    (tmp_path / "pyrightconfig.json").write_text(json.dumps(strict))
    monkeypatch.setenv("PYRIGHT_PYTHON_IGNORE_WARNINGS", "1")  # no search for a newer version
    monkeypatch.setenv("MYPYPATH", str(tmp_path))
    # mypy uses the project's strict settings, and so the cache of `make types`.
    options = ["--pythonpath", sys.executable, "--project"] if checker == "pyright" else []
    command = [sys.executable, "-m", checker, *options, str(tmp_path)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
