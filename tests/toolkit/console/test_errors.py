"""Error pages show what happened and what to do, with the right status."""

import pytest

from awa.core.errors import TooSlow
from tests.fixtures.api import local_app
from tests.fixtures.pages import Visit, Visitor


async def test_unknown_job_returns_404(console: Visitor) -> None:
    page = await console.get("/jobs/4711", status=404)
    assert page.one(class_="big-code").text == "404"
    assert page.says("4711")


async def test_invalid_job_id_returns_404(console: Visitor) -> None:
    for word in ("abc", "-1", "9" * 40, "1e3", "%00"):
        await console.get(f"/jobs/{word}", status=404)


async def test_unknown_queue_returns_404(console: Visitor) -> None:
    assert (await console.get("/queues/nowhere", status=404)).says("'nowhere'")


async def test_unreachable_database_returns_503(
    visit: Visit, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("awa.toolkit.http.context.CONNECTION_WAIT_S", 1.0)
    app = local_app("postgresql://nobody:secret@127.0.0.1:1/none?connect_timeout=1")
    page = await visit(app=app).get("/queues", status=503)
    assert "database" in page.one("h1").text
    assert page.one("a", class_="primary").attributes["href"] == "/queues"
    assert page.response.headers["retry-after"]
    assert "secret" not in page.html
    await app.state.served.close()


async def test_missing_schema_returns_503(visit: Visit, empty_database_url: str) -> None:
    app = local_app(empty_database_url)
    page = await visit(app=app).get("/queues", status=503)
    assert page.says("awa migrate")
    await app.state.served.close()


async def test_too_slow_search_suggests_how_to_narrow_it(
    console: Visitor, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def slow(*_: object, **__: object) -> None:
        raise TooSlow("this page of jobs would take longer than 2 s", hint="give a queue")

    monkeypatch.setattr("awa.jobs.fleet.list_jobs", slow)
    monkeypatch.setattr("awa.queues.fleet.page", slow)
    page = await console.get("/jobs", q="kind:rare", status=503)
    assert page.one("input", id="q").attributes["value"] == "kind:rare"
    sentences = [line.text for line in page.one(class_="notice").all("p")]
    assert sentences == ["This page of jobs would take longer than 2 s.", "Give a queue."]
    assert (await console.get("/queues", status=503)).says("Give a queue.")


async def test_internal_error_shows_only_a_log_reference(
    console: Visitor, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def broken(*_: object, **__: object) -> None:
        raise RuntimeError("the secret is hunter2")

    monkeypatch.setattr("awa.queues.fleet.page", broken)
    page = await console.get("/queues", status=500)
    assert "hunter2" not in page.html
    (record,) = [
        one for one in caplog.records if one.name == "awa.api" and one.levelname == "ERROR"
    ]
    assert record.args
    assert page.says(str(record.args[0] if isinstance(record.args, tuple) else ""))
