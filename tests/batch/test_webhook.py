"""The webhook for ended operations."""

import asyncio
import hmac
import json
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import pytest

import awa
from awa.batch.report import webhook
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.core.db.pool import Pool
from awa.core.db.run import Connection
from awa.monitoring.diagnosing.diagnosis import examine


@dataclass
class Receiver:
    settings: awa.Settings = field(default_factory=awa.Settings)
    status: int = 204
    requests: asyncio.Queue[tuple[str, bytes]] = field(default_factory=asyncio.Queue)

    async def handle(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        body = await reader.readexactly(int(head.split("Content-Length: ")[1].split()[0]))
        writer.write(b"HTTP/1.0 %d X\r\nLocation: /other\r\n\r\n" % self.status)
        writer.close()
        self.requests.put_nowait((head, body))


@pytest.fixture
async def receiver(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Receiver]:
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setattr(webhook, "INTERVAL_S", 0.05)
    monkeypatch.setattr(webhook, "RETRY_FIRST_S", 600)
    made = Receiver()
    async with await asyncio.start_server(made.handle, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/hunter2"
        made.settings = awa.Settings(operation_webhook_url=url, operation_webhook_secret="key")
        yield made


async def test_leader_posts_a_signed_notice(database_url: str, receiver: Receiver) -> None:
    async with awa.AsyncClient(database_url, settings=receiver.settings) as client:
        await client.insert({"pin": "hunter2"}, kind="k")
        await client.set_priority(1, filter={"args_contains": {"pin": "hunter2"}})
        await client.start([], roles={"maintenance"})
        head, body = await asyncio.wait_for(receiver.requests.get(), 60)
        await client.shutdown()
    operation = json.loads(body)["operation"]
    assert (operation["state"], operation["processed"]) == ("completed", 1)
    assert hmac.digest(b"key", body, "sha256").hex() in head
    assert b"hunter2" not in body


@pytest.mark.parametrize("status", [500, 302])
async def test_failed_notice_is_reported_and_retried_until_it_is_delivered(
    pool: Pool, conn: Connection, receiver: Receiver, caplog: pytest.LogCaptureFixture, status: int
) -> None:
    operation = await submit(conn, "set_priority", {"queue": "email"}, {"priority": 1})
    assert not await webhook.send_next(pool, receiver.settings)
    await control.cancel(conn, operation["id"])
    for response in (status, 204):
        receiver.status = response
        assert [await webhook.send_next(pool, receiver.settings) for _ in range(2)] == [True, False]
        assert ("webhook" in {finding.code for finding in await examine(conn)}) == (
            response == status
        )
        await conn.execute(
            "UPDATE awa.operation_notices SET retry_at = retry_at - interval '1 day'"
        )
    assert not await webhook.send_next(pool, receiver.settings)
    assert f"status {status}" in caplog.text
    assert "hunter2" not in caplog.text


def test_webhook_must_be_an_http_url() -> None:
    with pytest.raises(awa.ValidationError, match="AWA_OPERATION_WEBHOOK_URL"):
        awa.Settings(operation_webhook_url="file:///etc/passwd")
