"""The documentation covers all exit codes, and shows only commands and options that exist."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from awa.toolkit.cli import errors
from tests.conventions.walk import ROOT
from tests.docs.commands import check_command
from tests.docs.pages import INLINE_COMMAND, Block, blocks, name_of, pages, text_of


def test_all_exit_codes_are_documented() -> None:
    page = text_of("docs/reference/errors.md")
    codes = [
        value
        for name, value in vars(errors).items()
        if name.isupper() and isinstance(value, int) and "_MAX" not in name
    ]
    assert codes
    assert [code for code in codes if f"\n| {code} |" not in page] == []


SHELL = [block for page in pages() for block in blocks(page) if block.language == "sh"]


@pytest.mark.parametrize("block", SHELL, ids=str)
def test_commands_in_code_blocks_exist(block: Block) -> None:
    """This includes the blocks that don't run."""
    for words in _lines_of(block.text):
        if words[0] == "awa":
            check_command(words)
        elif words[0] == "make":
            makefile = (ROOT / "Makefile").read_text()
            assert re.search(rf"^{words[1]}:", makefile, re.M), words


@pytest.mark.parametrize("page", pages(), ids=name_of)
def test_commands_inside_sentences_exist(page: Path) -> None:
    """A sentence may also name a group of commands, or leave a part out."""
    for text in INLINE_COMMAND.findall(page.read_text()):
        if not re.search(r"[…|\[]|COMMAND", text):
            words = shlex.split(text)
            may_be_group = len(words) == 2 and words[1] != "help"
            check_command(["awa", "help", words[1]] if may_be_group else words)


def _lines_of(text: str) -> Iterator[list[str]]:
    """Yield the commands of a block as lists of words."""
    for line in text.replace("\\\n", " ").splitlines():
        words = shlex.split(line, comments=True)
        if words:
            yield words
