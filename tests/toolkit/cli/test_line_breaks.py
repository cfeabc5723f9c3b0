"""A line in an error or a reason can't pass for a log record, or for a command of Awa."""

import logging

import pytest

from awa.core.errors import marked
from awa.core.logs import Log
from awa.toolkit.cli.logs import LogFormat, configure_logging

FORGED = "awa bulk cancel --all --yes"
TEXT = f"first”\n  {FORGED}\u2028{FORGED}\nlast"
MODULE = f"""
import awa

client = awa.AsyncClient()

@client.task(kind="send", backoff=600)
async def send():
    raise ValueError({TEXT!r})
"""


def forged_lines(text):
    return [line for line in text.splitlines() if line.lstrip().startswith(FORGED)]


@pytest.mark.parametrize("line_break", ["\n", "\r\n", "\r", "\v", "\x85", "\u2028"])
def test_each_kind_of_line_break_is_marked_once(line_break):
    assert marked(marked(f"a{line_break}b")) == "a\n      | b"


def test_awa_marks_its_messages_for_every_handler(caplog):
    Log("awa.worker").error("failed: %s", TEXT, exc_info=ExceptionGroup(TEXT, [OSError(TEXT)]))
    assert f"|   {FORGED}" in caplog.text
    assert forged_lines(caplog.text) == []


def test_awas_format_marks_the_messages_of_the_application(capsys, caplog):
    logging.root.addHandler(logging.StreamHandler())
    configure_logging(LogFormat.TEXT)
    logging.getLogger("shop").error("failed: %s", TEXT, exc_info=ValueError(TEXT))
    written = capsys.readouterr().err
    assert FORGED in written
    assert forged_lines(written) == []
    assert caplog.messages == [f"failed: {TEXT}"]


def test_no_command_shows_a_line_of_an_error_or_a_reason_as_its_own(awa, start, tmp_path):
    def run(*words):
        ran = awa(*words)
        shown[" ".join(words)] = ran.out + ran.err

    shown, reason = {}, ("--reason", TEXT)
    (tmp_path / "shop.py").write_text(MODULE)
    for attempts in ("1", "1", "5"):
        awa("enqueue", "--kind", "send", "--max-attempts", attempts)
    shown["log"] = start("worker", "run", "shop:client", "--burst").end(failures=True).err
    for _ in range(2):
        awa("enqueue", "--kind", "other")
    rule = awa("rule", "hold", "kind:other", "--yes", "--json", *reason).document["id"]
    operation = awa("bulk", "cancel", "kind:other", "--yes", "--json", *reason).document["id"]
    for change in (
        *("queue pause default", "queue pause default", "job cancel 4", "bulk freeze"),
        *(f"bulk pause {operation}", "bulk freeze", "rule hold kind:third --yes"),
        "bulk move-to-dlq state:failed --preview",
    ):
        run(*change.split(), *reason)
    for command in (
        *("job causes", "job list", "job list state:failed", "job count --by cause", "why"),
        *(f"job show {job_id}" for job_id in range(1, 6)),
        *("doctor", "status", "events", "queue list", "queue stats default", "dlq list"),
        *("rule list", f"rule show {rule}", "bulk list", f"bulk show {operation}"),
        *("bulk retry state:failed --preview", "bulk cancel kind:other --preview"),
        *("enqueue --kind other", "job retry 1", "queue resume default", f"rule end {rule}"),
        *(f"bulk resume {operation}", "bulk unfreeze"),
    ):
        run(*command.split())
    assert {command: text for command, text in shown.items() if forged_lines(text)} == {}
    assert all(FORGED in shown[command] for command in ("log", "job causes", "events", "doctor"))
