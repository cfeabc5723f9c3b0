"""The README's examples work for a reader who pastes them in order."""

import re

from awa import AsyncClient
from tests.conventions.walk import ROOT
from tests.docs.pages import INLINE_COMMAND, blocks, text_of

BLOCKS = blocks(ROOT / "README.md")


def test_examples_need_no_hidden_preparation_or_second_terminal() -> None:
    assert [str(block) for block in BLOCKS if block.verb == "given"] == []
    assert all(block.text.endswith(" &\n") for block in BLOCKS if block.verb == "background")


def test_commands_name_the_embedded_database() -> None:
    """The sandbox that runs them sets AWA_DATABASE_URL, which the reader hasn't set."""
    script = "".join(block.text for block in BLOCKS if block.language == "sh")
    assert set(re.findall(r"^awa (\S+)", script, re.M)) == {"--embedded"}


def test_commands_inside_sentences_run_like_blocks() -> None:
    inline = {f"{command}\n" for command in INLINE_COMMAND.findall(text_of("README.md"))}
    assert inline
    assert inline <= {block.text for block in BLOCKS if block.language == "sh" and not block.verb}


async def test_function_submits_the_move(database_url: str) -> None:
    (example,) = (block.text for block in BLOCKS if "def move_newsletter" in block.text)
    names = {}
    exec(example, names)
    async with AsyncClient(database_url) as client:
        await client.insert({}, kind="send_newsletter", queue="email")
        await names["move_newsletter"](client)
        (operation,) = await client.list_batch_operations()
    assert operation["spec"]["queue"] == "slow"
