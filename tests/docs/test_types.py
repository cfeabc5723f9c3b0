"""mypy and pyright accept the example application in strict mode, and reject invalid calls."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.docs.pages import blocks
from tests.house.walk import ROOT

FILES = {one.rest: one.text for one in blocks(ROOT / "docs/guide/fastapi.md") if one.verb == "save"}


def test_example_application_has_at_most_30_lines() -> None:
    assert len(FILES["shop.py"].splitlines()) <= 30


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("checker", ["mypy", "pyright"])
def test_strict_type_checker_finds_exactly_the_invalid_calls(
    checker: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    for sample in ("typed_calls.py", "typed_workflows.py"):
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
