"""No line of output ends with a space. The wording snapshot checks this for every command."""

from io import StringIO

import pytest
from rich.padding import Padding
from rich.text import Text

from awa.toolkit.cli.output import Output, fields_table


@pytest.mark.parametrize("width", [20, 500])
def test_padding_is_dropped_only_at_the_ends_of_lines(width):
    out = Output(file=(file := StringIO()))
    out.console.width = width
    out.show(Padding(fields_table({"id": "1", "state": "available"}), (0, 0, 0, 2)))
    out.show(Padding(Text("a  b \n\nc"), (0, 0, 0, 2)))
    assert file.getvalue() == "  id     1\n  state  available\n  a  b\n\n  c\n"


def test_question_keeps_the_space_before_its_answer():
    out = Output(file=(file := StringIO()))
    out.console.print("Go on? ", end="")
    assert file.getvalue() == "Go on? "
