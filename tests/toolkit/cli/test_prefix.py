"""A suggested command begins with the words that start Awa in the reader's shell."""

import os
import shlex
import sys
from pathlib import Path

import pytest

from awa.apps.commands.table import Commands
from awa.core.logs import Log
from awa.toolkit.hints import Spelling, program_prefix, respelling, script_prefix
from tests.fixtures.suggestions import suggested


@pytest.fixture
def script(tmp_path, monkeypatch) -> Path:
    """The running `awa`, in an environment that isn't on the PATH."""
    path = tmp_path / "my env" / "awa"
    path.parent.mkdir()
    path.touch(0o755)
    monkeypatch.setattr(sys, "argv", [str(path)])
    monkeypatch.setattr(sys, "executable", str(path.with_name("python")))
    monkeypatch.setenv("PATH", str(tmp_path))
    return path


def test_prefix_is_the_path_if_the_shell_finds_no_awa_or_another(script, tmp_path):
    assert program_prefix() == f"'{script}'"
    (tmp_path / "awa").touch(0o755)
    assert program_prefix() == f"'{script}'"


def test_prefix_is_awa_if_the_shell_finds_a_link_to_this_program(script, tmp_path):
    (tmp_path / "awa").symlink_to(script)
    assert program_prefix() == "awa"


def test_folder_that_uv_adds_to_the_path_does_not_count(script, monkeypatch):
    monkeypatch.setenv("PATH", str(script.parent), prepend=os.pathsep)
    assert program_prefix() == "awa"
    monkeypatch.setenv("UV", "uv")
    assert program_prefix() == f"'{script}'"


def test_modules_and_scripts_are_started_with_this_python(script):
    sys.argv[0], python = "__main__.py", script.with_name("python")
    assert program_prefix() == f"'{python}' -m awa"
    assert script_prefix("manage.py") == f"'{python}' manage.py"
    assert script_prefix("__main__.py", "django.__main__") == f"'{python}' -m django"


def test_only_commands_for_the_embedded_server_name_its_folder(monkeypatch):
    monkeypatch.setenv("AWA_DATA_DIR", "/my data")
    assert program_prefix() == "awa"
    assert program_prefix(embedded=True) == "AWA_DATA_DIR='/my data' awa"


def test_terminal_gets_the_prefix_but_json_does_not(script, bare):
    assert f"run: '{script}' job list --help" in bare("job", "list", "--wrong").err
    hint = bare("job", "list", "--wrong", "--json").error["hint"]
    assert suggested(hint) == ["job", "list", "--help"]


@pytest.mark.parametrize("prefix", ["awa", "'/a b/awa'", "python -m awa", "A=/awa awa"])
def test_every_command_gets_the_prefix_and_the_option_once(prefix):
    spelling = Spelling(prefix, "--embedded")
    for name in Commands().commands:
        option = "" if name in {"celery", "demo", "dev"} else " --embedded"
        text = spelling.apply(f"In the schema awa run: awa {name} 'error:awa job'")
        assert text == f"In the schema awa run: {prefix}{option} {name} 'error:awa job'"
        assert spelling.apply(text) == text


def test_percent_sign_in_a_logged_command_is_not_a_placeholder(caplog):
    with respelling(Spelling("/100%/awa").apply):
        Log("awa").warning("5%% failed; run: awa job retry %d", 7)
    assert caplog.messages == ["5% failed; run: /100%/awa job retry 7"]


async def test_only_the_console_of_awa_dev_shows_a_prefix(console):
    async def example() -> list[str]:
        (code,) = (await console.get("/releases")).all("pre")
        return shlex.split(code.text)[1:3]

    assert await example() == ["awa", "worker"]
    Spelling("/env/awa", "--embedded").pass_on()
    assert await example() == ["/env/awa", "--embedded"]


def test_help_suggests_commands_with_the_prefix(script, bare):
    assert f"run: '{script}' help COMMAND\n" in bare("help").out
