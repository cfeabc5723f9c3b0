"""Run the examples in the last release's manual on this code: `make compat`.

`ARGS="-k 'retries or rules'"` selects pages. The examples must run, but may print other words. An
example that needs an upgrade step is listed in `accepted.toml`.
"""

import subprocess
import tomllib
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

import pytest

from tests.docs import pages
from tests.docs.conftest import quick_awa, roles, sandbox
from tests.docs.model_api import model_api
from tests.docs.pages import Block
from tests.docs.sandbox import Sandbox
from tests.upgrades.releases import OLDER_COMMIT, ROOT

__all__ = ["quick_awa", "roles", "sandbox"]

ACCEPTED = Path(__file__).with_name("accepted.toml")
MANUAL = ("README.md", "docs", ":!docs/internals")


@dataclass(frozen=True, slots=True)
class Difference:
    """An example that no longer runs as it is written. `accepted.toml` explains the fields."""

    page: str
    step: str
    old: str
    new: str


def differences() -> list[Difference]:
    return [Difference(**row) for row in tomllib.loads(ACCEPTED.read_text()).get("difference", ())]


def git(*arguments: str) -> bytes:
    return subprocess.check_output(["git", "-C", str(ROOT), *arguments])


@cache
def manual() -> dict[str, list[Block]]:
    """Return the code blocks of the last release's manual, by page."""
    with TemporaryDirectory() as name, patch.object(pages, "ROOT", Path(name)):
        archive = git("archive", OLDER_COMMIT, "--", *MANUAL)
        subprocess.run(["tar", "-x", "-C", name], input=archive, check=True)
        found = sorted(Path(name).rglob("*.md"))
        return {pages.name_of(page): pages.blocks(page) for page in found}


def upgraded(block: Block, accepted: list[Difference]) -> Block:
    """Return an example as a user would write it after the upgrade steps."""
    for difference in accepted:
        if difference.page == block.page:
            block = replace(block, text=block.text.replace(difference.old, difference.new))
    return block


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    with_code = [
        page
        for page, blocks in manual().items()
        if any(block.language in ("python", "sh", "sql") for block in blocks)
    ]
    metafunc.parametrize("page", with_code)


async def test_examples_run(page: str, sandbox: Sandbox) -> None:
    blocks = [upgraded(block, differences()) for block in manual()[page]]
    uses_sdk = any("import openai" in block.text for block in blocks)
    with model_api(sandbox) if uses_sdk else nullcontext():
        for block in blocks:
            await sandbox.run(block)
