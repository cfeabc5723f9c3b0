"""A new operation kind is one class. Every interface then offers it, without any other change."""

import asyncio
import re
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from typing import Any

import httpx
import orjson
import pytest
from pydantic import Field

import awa
from awa.apps.commands.main import main
from awa.batch.kinds import base
from awa.batch.kinds.base import Kind, QueueName
from tests.fixtures.api import AS_LOCAL
from tests.fixtures.site import site_of


class Expedite(Kind):
    """The jobs go to the front of a queue for urgent work."""

    name = "expedite"
    title = "Expedite"
    verb = ("Expedite", "Expediting", "expedited")
    icon = "priority"
    sql = "relocate"

    desk: QueueName = Field(title="Desk", description="Who works on them.", examples=["north"])

    def params(self) -> dict[str, Any]:
        return {"to_queue": f"urgent-{self.desk}", "to_priority": 1}

    def target(self) -> str:
        return f"at the desk {self.desk}"


SPEC = {"desk": "north"}
FILTER = {"queue": "email"}
Submit = Callable[[awa.Client, str], str]


@pytest.fixture(autouse=True)
def _registered() -> Iterator[None]:
    base.register(Expedite)
    yield
    del base.KINDS[Expedite.name]


def with_python(client: awa.Client, _: str) -> str:
    return str(client.bulk.expedite(FILTER, reason="urgent", **SPEC)["id"])


def with_sql(client: awa.Client, _: str) -> str:
    call = "SELECT awa.submit_batch_operation('expedite', %s::jsonb, %s::jsonb) AS id"
    with client.transaction() as tx:
        row = tx.fetch_one(call, orjson.dumps(FILTER).decode(), orjson.dumps(SPEC).decode())
    assert row is not None
    return str(row["id"])


def with_command(client: awa.Client, database_url: str) -> str:
    options = {"--op-kind": "expedite", "--spec": SPEC, "--filter": FILTER}
    words = [
        word if isinstance(word, str) else orjson.dumps(word).decode()
        for option in options.items()
        for word in option
    ]
    assert main(["--database-url", database_url, "batch-ops", "submit", "--yes", *words]) == 0
    return str(client.list_batch_operations()[0]["id"])


def with_http(_: awa.Client, database_url: str) -> str:
    return asyncio.run(_with_http(database_url))


async def _with_http(database_url: str) -> str:
    async with browser(database_url) as http:
        body = {"op_kind": "expedite", "spec": SPEC, "filter": FILTER}
        response = await http.post("api/batch-ops", json=body)
        page = await http.get("api/openapi.json")
    schema = page.json()["components"]["schemas"]["SubmitRequest"]
    assert "expedite" in schema["properties"]["op_kind"]["enum"]
    assert SPEC in [example["spec"] for example in schema["examples"]]
    assert response.status_code == 201, response.text
    return str(response.json()["id"])


def with_console(_: awa.Client, database_url: str) -> str:
    return asyncio.run(_with_console(database_url))


async def _with_console(database_url: str) -> str:
    fields = {"q": "queue:email", "op_kind": "expedite", "expedite.desk": "north", "check": "1"}
    async with browser(database_url) as http:
        empty = await http.get("operations/new")
        page = await http.get("operations/new", params=fields)
        form = dict(re.findall(r'<input type="hidden" name="([^"]+)" value="([^"]*)"', page.text))
        origin = {"origin": str(http.base_url).rstrip("/")}
        response = await http.post("operations/new", data=form, headers=origin)
    assert 'name="expedite.desk"' in empty.text
    assert "Expedite 3 jobs at the desk north" in page.text
    assert response.status_code == 303, response.text
    return response.headers["location"].rpartition("/")[2]


@asynccontextmanager
async def browser(database_url: str) -> AsyncIterator[httpx.AsyncClient]:
    async with (
        site_of(database_url) as site,
        httpx.AsyncClient(base_url=site.url, headers=AS_LOCAL, timeout=60) as http,
    ):
        yield http


@pytest.mark.parametrize(
    "submit",
    [with_python, with_sql, with_command, with_http, with_console],
    ids=lambda f: f.__name__,
)
def test_registered_kind_can_be_submitted_and_undone(submit: Submit, database_url: str) -> None:
    with awa.Client(database_url) as client:
        jobs = client.insert_many([{}] * 3, kind="send", queue="email", priority=3)
        client.start(roles=["maintenance"])
        operation = client.wait_batch_operation(submit(client, database_url), timeout=60)
        assert (operation["state"], operation["processed"]) == ("completed", 3)
        assert places_of(client, jobs) == {("urgent-north", 1)}
        undo = client.undo_batch_operation(operation["id"])
        client.wait_batch_operation(undo["id"], timeout=60)
        assert places_of(client, jobs) == {("email", 3)}
        client.shutdown()


def places_of(client: awa.Client, jobs: list[awa.Job[Any]]) -> set[tuple[str, int]]:
    stored_jobs = [client.get_job(job.id) for job in jobs]
    return {(job.queue, job.priority) for job in stored_jobs}
