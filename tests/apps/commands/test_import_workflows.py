"""`awa enqueue` warns before it imports a workflow that would repeat its steps."""

import json

import pytest

from awa.toolkit.cli.output import Output

WAITING = {"state": "scheduled", "metadata": {"_awa_workflow": True, "_awa_awaits": {}}}
WARNING = "run all their steps again"


def exported(folder, fields):
    job = {"id": 1, "kind": "order", "args": {}, "metadata": {"_awa_workflow": True}} | fields
    (folder / "jobs.json").write_text(json.dumps(job))
    return "enqueue", "--file", str(folder / "jobs.json")


@pytest.mark.parametrize(
    ("fields", "flags", "warns"),
    [
        (WAITING, [], True),
        ({"state": "running", "attempt": 1}, [], True),
        ({"state": "available", "attempt": 0}, [], False),
        (WAITING, ["--yes"], True),
    ],
)
def test_terminal_is_warned_of_started_workflows_and_not_asked(
    awa, rows, tmp_path, monkeypatch, *, fields, flags, warns
):
    monkeypatch.setattr(Output, "can_ask", property(lambda _: True, lambda *_: None), raising=False)
    assert (WARNING in awa(*exported(tmp_path, fields), *flags).out) is warns
    assert len(rows("SELECT id FROM awa.jobs")) == 1


def test_script_gets_the_warning_first_and_is_not_asked(awa, tmp_path):
    before, after = awa(*exported(tmp_path, WAITING)).out.split("Enqueued 1 job")
    assert (WARNING in before, WARNING in after) == (True, False)
    assert WARNING in awa("--json", *exported(tmp_path, WAITING)).document["warnings"][0]
