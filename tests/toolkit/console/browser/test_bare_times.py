"""The console compares a time without a zone with the browser's zone, which is Berlin's here."""

import re

import pytest
from playwright.async_api import expect

from tests.fixtures.watched import visit

WARNING = re.compile(r"means 19:45 UTC, which is 2[01]:45 .*here.* write run:>19:45\+0[12]:00")


@pytest.mark.parametrize("path", ["jobs", "operations/new", "rules/new"])
async def test_time_without_a_zone_gets_both_readings(page, path):
    await visit(page, f"{path}?q=run:>19:45")
    await expect(page.get_by_text(WARNING)).to_be_visible()
    await visit(page, f"{path}?q=run:>19:45Z")
    await expect(page.get_by_text("This time is in UTC")).to_have_count(0)
