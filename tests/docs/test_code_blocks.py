"""The code blocks in the documentation run and print what the page shows."""

import os
from contextlib import nullcontext
from pathlib import Path

import pytest

from tests.docs.model_api import model_api
from tests.docs.outputs import missing_line, renew
from tests.docs.pages import blocks, name_of, pages
from tests.docs.sandbox import Sandbox

RENEW = bool(os.environ.get("AWA_RENEW_OUTPUT"))
RUNNING = {"python", "sh", "sql"}
WITH_CODE = [page for page in pages() if RUNNING & {block.language for block in blocks(page)}]


def marks_of(page: Path) -> list[pytest.MarkDecorator]:
    """A page that runs commands is long, except the README."""
    is_long = page.name != "README.md" and "sh" in {block.language for block in blocks(page)}
    return [pytest.mark.long] if is_long else []


@pytest.mark.slow
@pytest.mark.parametrize(
    "page", [pytest.param(one, marks=marks_of(one)) for one in WITH_CODE], ids=name_of
)
async def test_code_blocks_run(page: Path, sandbox: Sandbox) -> None:
    uses_sdk = any("import openai" in block.text for block in blocks(page))
    with model_api(sandbox) if uses_sdk else nullcontext():
        for block in blocks(page):
            await sandbox.run(block)
    if RENEW:
        renew(page, sandbox.outputs)
        return
    for block, printed in sandbox.outputs.items():
        line = missing_line(block.text, printed) if block.text.strip() else "an output"
        assert line is None, f"{block}: expected {line!r}. Run: make outputs\n{printed}"


@pytest.mark.parametrize("page", pages(), ids=name_of)
def test_code_blocks_name_their_language(page: Path) -> None:
    assert [str(block) for block in blocks(page) if not block.language] == []
