"""Every kind of output keeps a suggested command whole, and in the chosen database."""

import os
import sys
from unittest.mock import patch

import pytest
from rich.console import Group
from rich.padding import Padding
from rich.text import Text

from awa.batch.cli.preview import outline_lines
from awa.batch.preview.outline import Note, Outline
from awa.core.command import Command
from awa.core.errors import Conflict
from awa.core.logs import Log
from awa.toolkit.cli.errors import Interrupted, report_error
from awa.toolkit.cli.options import take_options
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.suggestions import INHERITED_URL, pass_on, suggesting
from awa.toolkit.console.render import sentence
from awa.toolkit.hints import DatabaseChoice, Spelling, for_terminal
from tests.fixtures.suggestions import suggested

WORDS = ["bulk", "cancel", """key:shop:100:a error:"it's [b]awa job x" """ + "tag:long " * 70]
ADVICE = f"To stop them: {Command.of(*WORDS)}"
WAYS = {
    "value": lambda: Output().suggest("To stop them: ", Command.of(*WORDS)),
    "sentence": lambda: Output().say(ADVICE),
    "line": lambda: Output().literally(ADVICE),
    "warning": lambda: Output().result({"warnings": [ADVICE]}, "Done."),
    "text": lambda: Output().show(Text(ADVICE)),
    "indented": lambda: Output().show(Group(Padding(Text(ADVICE), (0, 0, 0, 4)))),
    "preview": lambda: Output().show(Group(*outline_lines(Outline(1, [Note(ADVICE)], [])))),
    "hint": lambda: report_error(Conflict("no", hint=ADVICE), as_json=False, debug=False),
    "interruption": lambda: report_error(Interrupted(ADVICE), as_json=False, debug=False),
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(
    "choice",
    ["", "--embedded", "--database eu", "--database all", "--database-url postgresql://a:pw@h/d"],
)
def test_suggestion_is_printed_whole_with_the_chosen_database(way, choice, capsys, monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    with suggesting(take_options(choice.split())[0]):
        WAYS[way]()
    assert suggested("".join(capsys.readouterr())) == [*choice.replace(":pw", "").split(), *WORDS]


@pytest.mark.parametrize(
    "choice", ["--embedded", "--database eu", "--database-url postgresql://a:pw@h/d%20b"]
)
def test_log_suggests_the_chosen_database(choice, caplog):
    with suggesting(take_options(choice.split())[0]):
        Log("awa").warning("run: awa job retry %d", 1)
    Log("awa").warning("run: awa job retry %d", 2)
    option = choice.replace(":pw", "")
    assert caplog.messages == [f"run: awa {option} job retry 1", "run: awa job retry 2"]


def test_worker_process_suggests_the_database_of_its_supervisor(caplog):
    with patch.dict(os.environ):
        with suggesting(take_options(["--embedded"])[0]):
            pass_on()
        with suggesting(take_options(["--database-url", INHERITED_URL])[0]):
            Log("awa").warning("run: awa job retry 1")
    assert caplog.messages == ["run: awa --embedded job retry 1"]


@pytest.mark.parametrize(
    "option", ["--database awa", "--database-url postgresql:///awa", "--database-url dbname=awa"]
)
def test_database_called_awa_is_not_taken_for_the_program(option):
    text = f"awa {option} queue resume mail"
    assert for_terminal(text, DatabaseChoice(option=option)) == text
    assert Spelling("/env/awa", option).apply(text) == f"/env/{text}"


def test_argument_called_awa_is_not_taken_for_the_program():
    backfill = Command.of("cron", "backfill", "awa", "--from", "1h")
    assert Spelling("/env/awa").apply(backfill) == "/env/awa cron backfill awa --from 1h"


def test_each_command_of_a_sentence_is_completed():
    spelling = Spelling("manage.py awa", run_worker="manage.py awa_worker")
    assert spelling.apply("awa doctor or awa worker run MODULE:CLIENT --queue=a") == (
        "manage.py awa doctor or manage.py awa_worker --queue=a"
    )


def test_json_warnings_and_hints_keep_the_database(capsys):
    with suggesting(take_options(["--embedded"])[0]):
        Output(as_json=True).json({"warnings": ["awa job list"], "reason": "awa job list"})
        report_error(Conflict("no", hint="run: awa migrate"), as_json=True, debug=False)
    out, err = capsys.readouterr()
    assert out == '{"warnings":["awa --embedded job list"],"reason":"awa job list"}\n'
    assert '"run: awa migrate --embedded"' in err


@pytest.mark.parametrize(
    "text",
    [
        "awa --embedded rule end 1",
        "awa migrate --embedded",
        "awa migrate --drain eu",
        "awa dlq list --database eu",
        "awa bulk move --help",
        "the schema awa comes first",
    ],
)
def test_option_is_not_added_where_it_would_be_wrong(text):
    assert for_terminal(text, DatabaseChoice(option="--embedded")) == text


def test_suggested_search_can_begin_with_a_negated_operation():
    assert take_options(["-operation:0a1b", "-oc:jobs"])[1] == [" -operation:0a1b", "-oc:jobs"]


def test_console_adds_no_full_stop_to_a_command():
    assert sentence("wait for it: awa bulk watch 1") == "Wait for it: awa bulk watch 1"
