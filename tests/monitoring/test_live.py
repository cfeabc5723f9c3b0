"""Live updates from a real server: shared queries, reconnects, and the end of streams."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from typing import Any

import httpx
import pytest
from fastapi import FastAPI
from psycopg import AsyncConnection

from awa.apps.server import serve
from awa.apps.server.app import create_app
from awa.batch.api import items
from awa.batch.report import progress
from awa.monitoring import api as monitoring
from awa.monitoring import service as monitoring_service
from awa.toolkit.http import sse
from awa.toolkit.http.tokens import TokenTable
from awa.toolkit.http.watch import Topic, Watch, WatchRegistry
from tests.fixtures.api import MOVE, TOKENS, error_of
from tests.fixtures.serving import next_named, rest_of, serving, watching

OPERATOR = {"Authorization": "Bearer operator-token-0123456789"}


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(items, "POLL_INTERVAL_S", 0.02)


@asynccontextmanager
async def client_of(app: FastAPI) -> AsyncIterator[httpx.AsyncClient]:
    async with (
        serving(app) as address,
        httpx.AsyncClient(base_url=address, timeout=60, headers=OPERATOR) as client,
    ):
        yield client


async def submitted(client: httpx.AsyncClient) -> str:
    response = await client.post("/api/batch-ops", json=MOVE)
    return f"/api/batch-ops/{response.json()['id']}"


async def test_stream_reports_an_operation_until_its_end(
    database_url: str, conn: AsyncConnection[Any]
) -> None:
    async with client_of(create_app(database_url, tokens=TOKENS)) as client:
        path = await submitted(client)
        async with watching(client, f"{path}/events") as events:
            begun = await next_named(events, "transition")
            assert (begun["data"]["to_state"], begun["data"]["actor"]) == ("pending", "deploy")
            assert (await next_named(events, "progress"))["data"]["state"] == "pending"
            await conn.execute("UPDATE awa.batch_operations SET total_matched = 9, processed = 4")
            received = (await next_named(events, "progress"))["data"]
            assert (received["total_matched"], received["processed"], received["pending"]) == (
                9,
                4,
                5,
            )
            assert {"rate_per_s", "seconds_left", "totals"} <= set(received)
            await client.patch(path, json={"state": "cancelling"})
            last = await rest_of(events)
    names = [event["event"] for event in last if "event" in event]
    assert names == ["transition", "progress", "done"]
    assert last[-1]["data"]["state"] == "cancelled"
    assert last[-1]["id"] == f"{last[0]['id']}-done"


async def test_reconnected_client_receives_exactly_the_missed_events(
    database_url: str, conn: AsyncConnection[Any]
) -> None:
    async with client_of(create_app(database_url, tokens=TOKENS)) as client:
        path = await submitted(client)
        async with watching(client, f"{path}/events") as events:
            seen = (await next_named(events, "transition"))["id"]
        await client.patch(path, json={"state": "cancelling"})
        async with watching(client, f"{path}/events", **{"Last-Event-ID": seen}) as events:
            received = await rest_of(events)
        assert [event["event"] for event in received] == ["transition", "progress", "done"]
        assert received[0]["data"]["to_state"] == "cancelled"
        again = await client.get(f"{path}/events", headers={"Last-Event-ID": received[-1]["id"]})
        assert (again.status_code, again.content) == (204, b"")


async def test_clients_of_one_operation_share_a_query(
    database_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    active, most, queries = 0, 0, 0
    read = progress.read_progress

    async def counted(*args: Any, **more: Any) -> Any:
        nonlocal active, most, queries
        active, queries = active + 1, queries + 1
        most = max(most, active)
        try:
            return await read(*args, **more)
        finally:
            active -= 1

    monkeypatch.setattr(progress, "read_progress", counted)
    monkeypatch.setattr(items, "POLL_INTERVAL_S", 3_600)
    app = create_app(database_url, tokens=TOKENS)
    async with client_of(app) as client:
        path = await submitted(client)
        async with AsyncExitStack() as stack:
            streams = [
                await stack.enter_async_context(watching(client, f"{path}/events"))
                for _ in range(20)
            ]
            for events in streams:
                await next_named(events, "progress")
            assert app.state.served.live.streams == 20
            assert (most, queries) == (1, 1)


async def test_polling_ends_with_the_last_client(database_url: str) -> None:
    app = create_app(database_url, tokens=TOKENS)
    async with client_of(app) as client:
        path = await submitted(client)
        async with watching(client, f"{path}/events") as events:
            await next_named(events, "progress")
        live: WatchRegistry = app.state.served.live
        async with asyncio.timeout(60):
            while live.streams or live._watches:
                await client.get("/healthz")  # a round trip through the server's event loop


async def test_too_many_streams_are_refused_with_retry_after(database_url: str) -> None:
    app = create_app(database_url, tokens=TOKENS)
    app.state.served.live = WatchRegistry(streams_max=1)
    async with client_of(app) as client:
        path = await submitted(client)
        async with watching(client, f"{path}/events") as events:
            await next_named(events, "progress")
            response = await client.get(f"{path}/events")
            error_of(response, 429, "too_many")
            assert int(response.headers["retry-after"]) > 0


async def test_idle_stream_sends_heartbeats_until_the_token_is_removed(
    database_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sse, "HEARTBEAT_S", 0.05)
    monkeypatch.setattr(items, "POLL_INTERVAL_S", 3_600)
    app = create_app(database_url, tokens=TOKENS)
    async with client_of(app) as client:
        path = await submitted(client)
        async with watching(client, f"{path}/events") as events:
            for _ in range(3):
                assert (await next_named(events, "comment"))["comment"] == "still here"
            others = TokenTable(TOKENS.tokens[:1])
            app.state.served.access = replace(app.state.served.access, tokens=others)
            await rest_of(events)
        assert (await client.get(f"{path}/events")).status_code == 401


async def test_stream_with_constant_events_ends_when_the_token_is_removed(
    database_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sse, "HEARTBEAT_S", 0.05)
    monkeypatch.setattr(monitoring, "POLL_INTERVAL_S", 0.01)
    monkeypatch.setattr(monitoring, "CACHE_MAX_AGE_S", 0)
    app = create_app(database_url, tokens=TOKENS)
    async with client_of(app) as client, watching(client, "/api/stats/events") as events:
        await next_named(events, "overview")
        others = TokenTable(TOKENS.tokens[:1])
        app.state.served.access = replace(app.state.served.access, tokens=others)
        await rest_of(events)


async def test_open_stream_does_not_delay_the_shutdown(
    database_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The server would wait this long for requests, so `serving` fails unless the stream ends.
    monkeypatch.setattr(serve, "SHUTDOWN_MAX_S", 3_600)
    app = create_app(database_url, tokens=TOKENS)
    async with AsyncExitStack() as stack:
        async with serving(app) as address:
            client = httpx.AsyncClient(base_url=address, timeout=60, headers=OPERATOR)
            await stack.enter_async_context(client)
            path = await submitted(client)
            events = await stack.enter_async_context(watching(client, f"{path}/events"))
            await next_named(events, "progress")
            # The stream is still open when the block ends, so the server has to end it.
        assert await rest_of(events) == []


async def test_stream_of_a_purged_operation_ends(
    database_url: str, conn: AsyncConnection[Any]
) -> None:
    async with client_of(create_app(database_url, tokens=TOKENS)) as client:
        path = await submitted(client)
        async with watching(client, f"{path}/events") as events:
            await next_named(events, "progress")
            await conn.execute("DELETE FROM awa.batch_operations")
            assert [event["event"] for event in await rest_of(events)] == ["gone"]


async def test_stream_reports_an_unreachable_database_and_continues_later(
    database_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    from awa.core.errors import DatabaseError

    read, away = progress.read_progress, False

    async def sometimes(*args: Any, **more: Any) -> Any:
        if away:
            raise DatabaseError("hunter2 is the password")
        return await read(*args, **more)

    monkeypatch.setattr(progress, "read_progress", sometimes)
    async with client_of(create_app(database_url, tokens=TOKENS)) as client:
        path = await submitted(client)
        async with watching(client, f"{path}/events") as events:
            await next_named(events, "progress")
            away = True
            received = await next_named(events, "comment")
            assert "database" in received["comment"]
            away = False
            await client.patch(path, json={"state": "cancelling"})
            assert (await rest_of(events))[-1]["event"] == "done"
        away = True
        error_of(await client.get(f"{path}/events"), 503, "database")


async def test_overview_is_streamed_repeatedly(
    database_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(monitoring, "POLL_INTERVAL_S", 0.02)
    monkeypatch.setattr(monitoring, "CACHE_MAX_AGE_S", 0)
    async with (
        client_of(create_app(database_url, tokens=TOKENS)) as client,
        watching(client, "/api/stats/events") as events,
    ):
        first = (await next_named(events, "overview"))["data"]
        again = (await next_named(events, "overview"))["data"]
    assert first["at"] < again["at"]
    assert set(first["totals"]["available"]) == {"jobs", "exact", "bound"}
    assert first["diagnosis"]["severity"] in {"ok", "warning", "problem"}


async def test_concurrent_requests_for_the_overview_share_a_query(
    database_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    queries = 0
    read = monitoring_service.overview

    async def counted(*args: Any, **more: Any) -> Any:
        nonlocal queries
        queries += 1
        return await read(*args, **more)

    monkeypatch.setattr(monitoring_service, "overview", counted)
    monkeypatch.setattr(monitoring, "CACHE_MAX_AGE_S", 3_600)
    async with client_of(create_app(database_url, tokens=TOKENS)) as client:
        responses = await asyncio.gather(*(client.get("/api/stats") for _ in range(20)))
    assert [one.status_code for one in responses] == [200] * 20
    assert queries == 1


async def test_watch_ends_if_its_query_ignores_the_cancellation() -> None:
    reading = asyncio.Event()

    async def read(_: None) -> None:
        reading.set()
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()

    watch = Watch(Topic("queues", read, 3600.0))
    await reading.wait()
    await asyncio.wait_for(watch.end(), 30)
