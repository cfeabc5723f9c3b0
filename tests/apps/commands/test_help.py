"""The page of --help."""

import re
import shlex
import subprocess
import sys

import pytest

from awa.batch.cli.bulk_options import options_of_kind
from awa.batch.cli.equivalent_command import KINDS_WITH_COMMAND, command_name
from awa.batch.kinds import KINDS
from tests.docs.commands import check_command, commands


def test_help_of_every_command_fits_the_terminal_and_has_no_python_notation(bare, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    for path, _ in [("awa", None), *commands()]:
        ran = bare(*path.split()[1:], "--help")
        assert (ran.code, ran.err) == (0, ""), path
        assert not re.search(
            r"<(bool|str|int|float|list)|[<>]=|\[\[|\b(None|True|False)\b", ran.out
        )
        assert max(map(len, ran.out.splitlines())) <= 80, path


@pytest.mark.parametrize(
    ("command", "order"),
    [
        ("", ["demo", "bulk", "celery", "Examples", "--database-url"]),
        ("bulk move", ["Example", "--to NAME", "--preview", "--trial", "--ids-from", "--filter"]),
    ],
)
def test_help_begins_with_what_most_people_need(bare, command, order):
    text = bare(*command.split(), "--help").out
    assert sorted(order, key=lambda words: re.search(f"(?m)^ *{words}", text).start()) == order


def test_help_names_the_choices_the_range_and_the_default(bare):
    text = " ".join(bare("job", "list", "--help").out.split())
    assert "One of: scheduled, available" in text
    assert "From 1 to 1,000. Default: 20." in text


def test_examples_are_accepted(awa):
    def examples(path):
        section = re.search(r"\nExamples?\n(.*?)\n\n", awa(*path.split()[1:], "-h").out, re.S)
        return [shlex.split(line) for line in section[1].splitlines()] if section else []

    assert len(examples("awa")) == 3
    for words in examples("awa"):
        check_command(words)
    for kind in KINDS_WITH_COMMAND:
        (words,) = examples(f"awa bulk {command_name(kind.name)}")
        assert awa(*words[1:], "--preview").code == 0, words


@pytest.mark.parametrize("words", [[], ["bulk"], ["bulk", "continue"]])
def test_help_command_prints_the_same_page_as_the_option(bare, words):
    ran = bare("help", *words)
    assert (ran.code, ran.out) == (0, bare(*words, "--help").out)


@pytest.mark.parametrize("words", [[], ["bulk"]])
def test_missing_command_prints_the_page_and_a_short_error(bare, words):
    ran = bare(*words)
    assert ran.out.strip() == bare(*words, "--help").out.strip()
    assert "Usage" not in ran.err


def test_help_works_without_docstrings():
    command = [sys.executable, "-OO", "-m", "awa", "queue", "--help"]
    assert "pause" in subprocess.check_output(command, text=True)


@pytest.mark.parametrize("name", [name for name, kind in KINDS.items() if kind.for_dead_letters])
def test_command_that_takes_dead_letters_does_not_promise_to_skip_them(bare, name):
    text = " ".join(bare("bulk", command_name(name), "--help").out.lower().split())
    assert "--dead-letters" in text
    assert not re.search("dead letters (remain|are skipped)", text)


def test_options_that_take_a_duration_do_not_ask_for_seconds():
    options = [option for kind in KINDS.values() for option in options_of_kind(kind)]
    titles = {option.title for option in options if option.form == "duration"}
    assert titles
    assert [title for title in titles if "second" in title.lower()] == []


def test_general_form_of_bulk_is_listed_and_not_deprecated(bare):
    assert "\n  batch-ops  " in bare("--help").out
    for words in ([], ["preview"], ["submit"], ["cancel"]):
        assert "older spelling" not in bare("batch-ops", *words, "--help").out
