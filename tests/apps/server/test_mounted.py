"""The server below a path of another application or of a proxy: links, cookies and the pool."""

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from urllib.parse import parse_qs, urlsplit

import httpx
import pytest
from starlette.applications import Starlette
from starlette.routing import Mount

from awa.asgi import create_app as create_console
from awa.core.settings import Settings
from awa.toolkit.http.paths import BelowPath
from tests.fixtures.api import AS_LOCAL, LOCAL, MOVE, TOKENS, local_app

BASE = "http://localhost:8080/ops/awa"


@asynccontextmanager
async def connected(app: object) -> AsyncIterator[httpx.AsyncClient]:
    transport = httpx.ASGITransport(app=app, client=LOCAL)  # type: ignore[arg-type]
    async with httpx.AsyncClient(transport=transport) as client:
        yield client


async def test_mounted_app_opens_its_own_pool(database_url: str) -> None:
    awa = local_app(database_url)
    host = Starlette(routes=[Mount("/ops/awa", app=awa)])
    async with connected(host) as client:
        # Concurrent first requests open the pool only once.
        responses = await asyncio.gather(*(client.get(f"{BASE}/readyz") for _ in range(10)))
        assert [one.status_code for one in responses] == [200] * 10
        submitted = await client.post(f"{BASE}/api/batch-ops", json=MOVE, headers=AS_LOCAL)
        assert submitted.status_code == 201
        assert (await client.get("http://localhost:8080/healthz")).status_code == 404
    await awa.state.served.close()


async def test_host_application_can_open_and_close_the_mounted_app(database_url: str) -> None:
    awa = local_app(database_url)

    @asynccontextmanager
    async def lifespan(_host: Starlette) -> AsyncIterator[None]:
        async with awa.router.lifespan_context(awa):
            yield

    host = Starlette(routes=[Mount("/ops/awa", app=awa)], lifespan=lifespan)
    async with host.router.lifespan_context(host), connected(host) as client:
        pool = await awa.state.served.pool()
        assert (await client.get(f"{BASE}/readyz")).status_code == 200
    assert pool.closed


async def test_pools_of_the_app_have_the_configured_size(database_url: str) -> None:
    served = local_app({"eu": database_url}, settings=Settings(pool_max_size=7)).state.served
    assert (await served.members["eu"].pool()).max_size == 7
    await served.close()


async def test_cookie_is_limited_to_the_mount_path(database_url: str) -> None:
    awa = local_app(database_url, tokens=TOKENS)
    async with connected(Starlette(routes=[Mount("/ops/awa", app=awa)])) as client:
        body = {"token": "operator-token-0123456789"}
        response = await client.post(f"{BASE}/api/session", json=body)
        assert "; Path=/ops/awa;" in response.headers["set-cookie"]
        assert (await client.get(f"{BASE}/api/session")).json()["actor"] == "deploy"
    await awa.state.served.close()


@pytest.mark.parametrize("path", ["/ops/awa/api/session", "/api/session"])
async def test_proxy_may_remove_or_keep_the_path_prefix(database_url: str, path: str) -> None:
    awa = local_app(database_url, tokens=TOKENS)
    async with connected(BelowPath(awa, "/ops/awa")) as client:
        body = {"token": "operator-token-0123456789"}
        response = await client.post(f"http://localhost:8080{path}", json=body)
        assert response.status_code == 204
        assert "; Path=/ops/awa;" in response.headers["set-cookie"]
        assert (await client.get("http://localhost:8080/ops/awaiting")).status_code == 404
    await awa.state.served.close()


async def test_mounted_console_redirects_to_its_own_login_page(database_url: str) -> None:
    console = create_console(database_url, tokens=TOKENS)
    async with connected(Starlette(routes=[Mount("/ops/awa", app=console)])) as client:
        page = {"Accept": "text/html", "Sec-Fetch-Site": "none"}
        turned = await client.get(f"{BASE}/jobs?q=queue:email", headers=page)
        assert turned.status_code == 303
        location = turned.headers["location"]
        assert location.startswith("/ops/awa/login?next=%2Fops%2Fawa%2Fjobs")
        shown = await client.get(f"http://localhost:8080{location}", headers=page)
        assert shown.status_code == 200
        for link in re.findall(r'(?:href|src|action)="([^"#]+)"', shown.text):
            assert link.startswith(("/ops/awa/", "data:")), link
        path = parse_qs(urlsplit(location).query)["next"][0]
        ours = {**page, "Sec-Fetch-Site": "same-origin", "Origin": "http://localhost:8080"}
        form = {"token": "operator-token-0123456789", "next": path}
        entered = await client.post(f"{BASE}/login", data=form, headers=ours)
        assert (entered.status_code, entered.headers["location"]) == (303, path)
        assert "; Path=/ops/awa;" in entered.headers["set-cookie"]
        there = await client.get(f"http://localhost:8080{path}", headers=ours)
        assert there.status_code == 200
        foreign = {**page, "Sec-Fetch-Site": "cross-site"}
        assert (await client.post(f"{BASE}/login", data=form, headers=foreign)).status_code == 403
    await console.state.served.close()
