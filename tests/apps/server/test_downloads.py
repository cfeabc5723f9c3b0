"""A download that has begun isn't cut off by other requests."""

import asyncio

import pytest

from awa.core.errors import TooMany
from awa.core.formats.tables import NDJSON
from awa.toolkit.http import shares
from awa.toolkit.http.responses import download


async def test_later_page_waits_longer_than_a_new_request(monkeypatch):
    monkeypatch.setattr(shares, "WAIT_MAX_S", 0.01)
    places, searches, sent = shares.Shares(), [shares.Share("searches", 1)], []

    async def pages():
        async with places.taking(searches):
            yield b"a later page"

    async def send(message):
        sent.append(message.get("body"))

    async with places.taking(searches):
        response = download("jobs", NDJSON, pages())
        downloading = asyncio.create_task(response({"type": "http"}, asyncio.Event().wait, send))
        for _ in range(3):
            with pytest.raises(TooMany):
                async with places.taking(searches):
                    pass
    await downloading
    assert b"a later page" in sent
