"""Lists of dead letters show the arguments, without hidden values."""

import asyncio

import pytest

from awa import TerminalError
from awa.testing import drain
from tests.fixtures.pages import TOKENS


@pytest.fixture(autouse=True)
async def letter(client):
    @client.task(dict, kind="charge")
    async def charge(job) -> None:
        raise TerminalError("declined")

    await client.set_dlq("default", True)
    await client.insert({"order": 4711, "password": "hunter2", "iban": "DE02"}, kind="charge")
    await drain(client)


@pytest.mark.parametrize("role", ["viewer", "operator"])
async def test_page_shows_the_arguments_like_the_list_of_jobs(visit, role):
    user = visit(tokens=TOKENS)
    await user.log_in(role)
    page = await user.get("/dead-letters/list")
    jobs = await user.get("/jobs", q="state:failed")
    assert "order=4711" in page.one(class_="arguments").text
    assert page.one(class_="arguments").text == jobs.one(class_="arguments").text
    assert "hunter2" not in page.html


async def test_command_shows_the_arguments(awa, monkeypatch):
    monkeypatch.setenv("COLUMNS", "200")
    monkeypatch.setenv("AWA_MASKED_KEYS", "password,iban")
    out = (await asyncio.to_thread(awa, "dlq", "list")).out
    assert "order=4711" in out
    assert "hunter2" not in out
    assert "DE02" not in out
