"""Commands hide secrets unless they get `--reveal`. test_markers.py tries every command."""

import json

import pytest

SECRET = "hunter2-hunter2"


@pytest.fixture
def job_id(awa):
    args = json.dumps({"password": SECRET, "author": "Lovelace"})
    return str(awa("--json", "enqueue", "--kind", "sync", "--args", args).document["id"])


@pytest.mark.parametrize("form", [(), ("--json",)])
@pytest.mark.parametrize(
    "command",
    [
        "job list",
        "job show {}",
        "job export --format csv",
        "bulk cancel kind:sync --preview",
    ],
)
def test_secret_is_printed_only_with_reveal(awa, job_id, command, form):
    words = [*command.format(job_id).split(), *form]
    hidden = awa(*words)
    assert (hidden.code, SECRET in hidden.out + hidden.err) == (0, False)
    assert "Lovelace" in hidden.out
    assert SECRET in awa(*words, "--reveal").out


@pytest.mark.usefixtures("job_id")
def test_preview_of_an_unattended_change_hides_the_secret(awa):
    ran = awa("bulk", "cancel", "kind:sync", "--yes")
    assert (ran.code, "Lovelace" in ran.out, SECRET in ran.out) == (0, True, False)


@pytest.mark.usefixtures("job_id")
def test_export_as_json_lines_is_whole(awa):
    assert json.loads(awa("job", "export").out)["args"]["password"] == SECRET


@pytest.mark.usefixtures("job_id")
def test_count_by_a_hidden_value_needs_reveal(awa):
    assert awa("job", "count", "--by", "arg:password").code == 2
    assert SECRET in awa("job", "count", "--by", "arg:password", "--reveal").out


@pytest.mark.usefixtures("job_id", "leader")
def test_hidden_value_can_be_searched_for_and_replaced(awa, rows):
    edit = ["edit-args", f"in:password={SECRET}", "--set", "password=correct-horse"]
    ran = awa("--json", "bulk", *edit, "--yes", "--watch")
    assert (ran.code, SECRET in ran.out, "correct-horse" in ran.out) == (0, False, False)
    assert rows("SELECT args ->> 'password' FROM awa.jobs") == [("correct-horse",)]
    assert awa("bulk", "undo", ran.document["id"], "--yes", "--watch").code == 0
    assert rows("SELECT args ->> 'password' FROM awa.jobs") == [(SECRET,)]
