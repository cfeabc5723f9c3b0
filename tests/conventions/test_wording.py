"""All texts that users read are in wording.txt, where they can be reviewed together.

No other test compares sentences. To improve a text, change it, run `make wording`, and check the
difference.
"""

import asyncio
import os
from difflib import unified_diff
from pathlib import Path

import pytest

from tests.conventions import wording

SNAPSHOT = Path(__file__).with_name("wording.txt")
SHOWN_MAX_LINES = 60


def collected(url: str) -> str:
    """Return all texts, grouped by where they appear."""
    example_data, api_errors, pages = asyncio.run(wording.pages(url))
    parts = {
        "Wrong input": wording.errors(),
        "States, searches and reasons to wait": wording.sentences(),
        "Help of the command line": wording.command_help(),
        "Output of the command line": wording.command_output(url, example_data),
        "Errors of the HTTP API": api_errors,
        "Console": pages,
        "Scripts of the console": wording.script_texts(),
    }
    return "\n\n".join("\n".join([f"# {name}", *lines]) for name, lines in parts.items()) + "\n"


@pytest.mark.lanes
def test_wording_file_is_up_to_date(
    database_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr("awa.toolkit.console.failures.CACHE_MAX_AGE_S", 0)
    now = collected(database_url)
    if os.environ.get("AWA_RENEW_WORDING"):
        SNAPSHOT.write_text(now)
    then = SNAPSHOT.read_text()
    difference = list(unified_diff(then.splitlines(), now.splitlines(), n=0, lineterm=""))
    shown = "\n".join(difference[:SHOWN_MAX_LINES])
    assert not difference, f"run `make wording` and review the difference:\n{shown}"
