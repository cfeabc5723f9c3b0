"""Each test has a database of its own, and a fake mail service."""

from collections.abc import AsyncGenerator
from unittest.mock import AsyncMock

import httpx
import pytest
from alembic import command
from alembic.config import Config
from shop.tasks import client, send_receipt
from shop.web import app, resources

from awa.testing import assert_enqueued, drain, use_database

pytest_plugins = ["awa.testing.fixtures"]


@pytest.fixture
async def web(
    awa_database_url: str, monkeypatch: pytest.MonkeyPatch
) -> AsyncGenerator[httpx.AsyncClient]:
    monkeypatch.setenv("AWA_DATABASE_URL", awa_database_url)
    monkeypatch.setenv("STAFF_PASSWORD", "open sesame")
    command.upgrade(Config("alembic.ini"), "head")
    browser = httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://localhost")
    async with use_database(client, awa_database_url), resources(app), browser:
        yield browser


@pytest.fixture
def mail(monkeypatch: pytest.MonkeyPatch) -> AsyncMock:
    service = AsyncMock(return_value=httpx.Response(202))
    monkeypatch.setenv("MAIL_URL", "http://mail.test")
    monkeypatch.setattr(httpx.AsyncHTTPTransport, "handle_async_request", service)
    return service


async def test_order_sends_a_receipt(web: httpx.AsyncClient, mail: AsyncMock) -> None:
    order = (await web.post("/orders?email=ada@example.org")).json()
    await assert_enqueued(client, send_receipt, args={"order_id": order["id"]})
    assert [ran.outcome for ran in await drain(client)] == ["completed"]
    assert b"ada@example.org" in mail.call_args.args[0].content


async def test_failed_receipt_is_retried_later(web: httpx.AsyncClient, mail: AsyncMock) -> None:
    mail.return_value = httpx.Response(503)
    await web.post("/orders?email=ada@example.org")
    await drain(client)
    assert [job.state for job in await client.list_jobs()] == ["retryable"]


async def test_receipt_waits_out_a_rate_limit(web: httpx.AsyncClient, mail: AsyncMock) -> None:
    mail.return_value = httpx.Response(429)
    await web.post("/orders?email=ada@example.org")
    await drain(client)
    assert [(job.state, job.attempt) for job in await client.list_jobs()] == [("scheduled", 0)]


async def test_console_is_only_for_staff(web: httpx.AsyncClient) -> None:
    assert (await web.get("/ops/")).headers["WWW-Authenticate"] == "Basic"
    assert (await web.get("/ops/", auth=("staff", "a guess"))).status_code == 401
    assert (await web.get("/ops/", auth=("staff", "open sesame"))).status_code == 200


@pytest.mark.usefixtures("web")
async def test_autogenerate_finds_no_changes() -> None:
    command.check(Config("alembic.ini"))  # raises if it would drop Awa's tables, or add any
