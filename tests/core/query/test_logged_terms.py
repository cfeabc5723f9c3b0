"""A Python caller sees all values, but the remarks about its search go to the log without them."""

import pytest

import awa


@pytest.mark.parametrize("term", ["-arg:door=s3cr3t", "-context:door=s3cr3t", "arg:door=s3cr3t"])
@pytest.mark.parametrize("source", ["environment", "argument", "attribute"])
async def test_value_of_a_configured_name_is_hidden(
    database_url, monkeypatch, caplog, source, term
):
    monkeypatch.setattr("awa.core.logs.masked_keys", set())
    settings = awa.Settings(masked_keys="+door")
    client = awa.AsyncClient(database_url, settings=settings if source == "argument" else None)
    if source == "environment":
        monkeypatch.setenv("AWA_MASKED_KEYS", "+door")
    elif source == "attribute":
        client.settings = settings
    async with client:
        await client.insert({"door": "S3CR3T"}, kind="work")
        await client.list_jobs(f"kind:work {term}")
    assert caplog.text
    assert "s3cr3t" not in caplog.text.lower()
