"""A suggested command reaches the program with the arguments that it was given."""

import shlex

import pytest

from awa.core.command import Command


@pytest.mark.parametrize("text", ["mail", "", "it's $HOME", 'tag:"a b"'])
def test_shell_reads_the_same_arguments(text):
    command = Command.of("job", text).plus(7, text).plus_option("--to", text).plus_name(text)
    assert shlex.split(str(command)) == ["awa", "job", text, "7", text, f"--to={text}", text]


def test_name_with_a_dash_is_not_read_as_an_option():
    assert str(Command.of("queue", "resume").plus_name("-x")) == "awa queue resume -- -x"
