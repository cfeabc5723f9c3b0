"""The guide on paid APIs repeats only the refused call."""

from tests.conventions.walk import ROOT
from tests.docs.model_api import model_api
from tests.docs.pages import blocks


async def test_only_the_rate_limited_call_is_repeated_with_its_key(sandbox):
    with model_api() as api:
        for block in blocks(ROOT / "docs/guide/paid-apis.md"):
            await sandbox.run(block)
    first, limited, repeated, of_next_book, too_long = api.keys
    assert limited == repeated
    assert len({first, limited, of_next_book, too_long}) == 4
