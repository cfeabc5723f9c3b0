"""The help uses one vocabulary, and each option has one name."""

import re

import pytest

from tests.docs.commands import commands


def test_help_has_sentences_and_one_name_for_each_option():
    for path, command in commands():
        options = [one for one in command.params if not one.hidden]
        assert not command.hidden, path
        assert re.match(r"[A-Z]\w*,? \S+.*\.", " ".join(command.help.split())), path
        for option in options:
            assert len([name for name in option.opts if name.startswith("--")]) <= 1, path
            if "--reason" in option.opts:
                assert not option.help.startswith("Only"), path
            if "--queue" in option.opts:
                assert not path.startswith(("awa bulk", "awa rule")), path


@pytest.mark.parametrize(
    "line",
    [
        "bulk move kind:a --to b --queue c",
        "bulk retry kind:a --queue=b",
        "bulk cancel kind:a --kind b",
        "rule move kind:a --to b --queue c",
        "rule set-priority kind:a --priority 1 --to 4",
    ],
)
def test_option_of_another_command_is_not_read_as_a_word_of_the_search(awa, line):
    ran = awa(*line.split(), "--yes")
    assert (ran.code, "No such option" in ran.err) == (2, True)


def test_queue_stats_are_sentences(awa, rows):
    rows("SELECT awa.enqueue('k', '{}', 'mail') FROM generate_series(1, 3)")
    awa("queue", "pause", "mail", "--by", "ada", "--reason", "outage")
    lines = awa("queue", "stats", "mail").out.splitlines()
    assert lines[0] == "The queue mail is paused."
    assert re.fullmatch(r"It was paused by ada at .+: “outage”\.", lines[1])
    assert {"Waiting: 3 jobs (3 available).", "No worker serves it."} <= set(lines)
