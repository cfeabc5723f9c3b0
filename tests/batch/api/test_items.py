"""The items of an operation as pages and as a report."""

import csv
import io
import json
from datetime import UTC, datetime
from typing import Any

import httpx
import orjson
import pytest
from psycopg import AsyncConnection

from awa.batch.api import items as items_api
from awa.batch.request.records import read
from awa.core.formats.tables import unprotected
from tests.fixtures.api import MOVE, NewApi, error_of, fields_of

PROCESSED_AT = datetime(2026, 6, 1, 9, 30, tzinfo=UTC)
SPECIAL_TEXTS = [
    "=1+1",
    "+1",
    "-1",
    "@SUM(A1)",
    "\t=1",
    "\r=1",
    'say "hi", twice\r\nplease',
    "plain",
    "ü",
]


@pytest.fixture
async def operation(api: httpx.AsyncClient, conn: AsyncConnection[Any]) -> str:
    """An operation with nine items whose errors contain special characters, and one processed
    item.
    """
    operation_id: str = (await api.post("/api/batch-ops", json=MOVE)).json()["id"]
    async with conn.cursor() as cursor:
        await cursor.executemany(
            "INSERT INTO awa.batch_operation_blocks (operation_id, first_id, state, reason, error, "
            "processed_at)"
            " VALUES (%s, %s, 'errored', 'unexpected', %s, %s)",
            [
                (operation_id, at, text, PROCESSED_AT)
                for at, text in enumerate(SPECIAL_TEXTS, start=1)
            ],
        )
    await conn.execute(
        "INSERT INTO awa.batch_operation_blocks (operation_id, first_id, state, processed_at, before)"
        " VALUES (%s, 100, 'processed', %s, %s)",
        (operation_id, PROCESSED_AT, '{"queue": "email"}'),
    )
    return operation_id


async def test_items_are_paged(api: httpx.AsyncClient, operation: str) -> None:
    seen: list[int] = []
    cursor: str | None = None
    for _ in range(3):
        params = {"limit": "4"} | ({"cursor": cursor} if cursor else {})
        page = (await api.get(f"/api/batch-ops/{operation}/items", params=params)).json()
        seen += [item["job_id"] for item in page["items"]]
        cursor = page["next_cursor"]
    assert (seen, cursor) == ([*range(1, 10), 100], None)


async def test_items_can_be_filtered(api: httpx.AsyncClient, operation: str) -> None:
    async def ids(**params: str) -> list[int]:
        response = await api.get(f"/api/batch-ops/{operation}/items", params=params)
        return [item["job_id"] for item in response.json()["items"]]

    assert await ids(outcome="processed") == [100]
    assert await ids(outcome="errored", reason="unexpected") == [*range(1, 10)]
    assert await ids(reason="claimed") == []


@pytest.mark.parametrize("where", ["items", "report.csv", "report.ndjson", "events"])
async def test_unknown_operation_returns_404(api: httpx.AsyncClient, where: str) -> None:
    for unknown in ("00000000-0000-0000-0000-000000000000", "nonsense"):
        error_of(await api.get(f"/api/batch-ops/{unknown}/{where}"), 404, "not_found")


@pytest.mark.parametrize(
    ("query", "field"),
    [
        ("outcome=done", "outcome"),
        ("limit=0", "limit"),
        ("cursor=nonsense", "cursor"),
        ("reason=" + "x" * 201, "reason"),
        ("outcom=processed", "outcom"),
    ],
)
async def test_invalid_query_is_rejected(
    api: httpx.AsyncClient, operation: str, query: str, field: str
) -> None:
    assert fields_of(await api.get(f"/api/batch-ops/{operation}/items?{query}")) == {field}


async def test_unchanged_page_returns_304(api: httpx.AsyncClient, operation: str) -> None:
    path = f"/api/batch-ops/{operation}"
    for url in (f"{path}/items", "/api/batch-ops", path):
        first = await api.get(url)
        again = await api.get(url, headers={"If-None-Match": first.headers["etag"]})
        assert (again.status_code, again.content) == (304, b"")
        assert again.headers["etag"] == first.headers["etag"]
    tag = {"If-None-Match": (await api.get(path)).headers["etag"]}
    await api.patch(f"/api/batch-ops/{operation}", json={"state": "cancelling"})
    assert (await api.get(path, headers=tag)).status_code == 200


async def test_csv_report_contains_the_items(api: httpx.AsyncClient, operation: str) -> None:
    response = await api.get(f"/api/batch-ops/{operation}/report.csv")
    assert response.headers["content-type"] == "text/csv; charset=utf-8"
    name = f'attachment; filename="awa-operation-{operation}.csv"'
    assert response.headers["content-disposition"] == name
    rows = list(csv.DictReader(io.StringIO(response.content.decode("utf-8-sig"), newline="")))
    assert [int(row["job_id"]) for row in rows] == [*range(1, 10), 100]
    assert [unprotected(row["error"]) for row in rows[:9]] == SPECIAL_TEXTS
    assert json.loads(rows[-1]["before"]) == {"queue": "email"}
    assert datetime.fromisoformat(rows[0]["processed_at"]) == PROCESSED_AT


async def test_csv_report_contains_no_formulas(api: httpx.AsyncClient, operation: str) -> None:
    response = await api.get(f"/api/batch-ops/{operation}/report.csv")
    for row in csv.reader(io.StringIO(response.text, newline="")):
        for cell in row:
            assert not cell.startswith(("=", "+", "-", "@", "\t", "\r")), row


async def test_ndjson_report_has_one_item_per_line(api: httpx.AsyncClient, operation: str) -> None:
    response = await api.get(f"/api/batch-ops/{operation}/report.ndjson", params={"reason": "x"})
    assert response.content == b""
    response = await api.get(f"/api/batch-ops/{operation}/report.ndjson")
    rows = [orjson.loads(line) for line in response.content.splitlines()]
    assert [row["error"] for row in rows[:9]] == SPECIAL_TEXTS
    assert set(rows[0]) == {"job_id", "state", "reason", "error", "processed_at", "before"}


async def test_long_report_is_created_in_pages(
    api: httpx.AsyncClient,
    operation: str,
    conn: AsyncConnection[Any],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(items_api, "REPORT_PAGE_ROWS", 3)
    for after in ("csv", "ndjson"):
        response = await api.get(f"/api/batch-ops/{operation}/report.{after}")
        lines = list(csv.reader(io.StringIO(response.text, newline="")))
        assert len(lines) == 10 + (after == "csv")


async def test_report_can_contain_the_current_state_of_the_jobs(
    api: httpx.AsyncClient, operation: str, conn: AsyncConnection[Any]
) -> None:
    cursor = await conn.execute(
        "SELECT awa.enqueue('work', queue => 'email'), awa.enqueue('work', run_at => now() + '1 "
        "day')"
    )
    first, second = await cursor.fetchone() or (0, 0)
    await conn.execute("DELETE FROM awa.batch_operation_blocks")
    for job_id in (first, second, 4_711):
        await conn.execute(
            "INSERT INTO awa.batch_operation_blocks (operation_id, first_id, state) VALUES (%s, %s, "
            "'processed')",
            (operation, job_id),
        )
    path = f"/api/batch-ops/{operation}/report.ndjson"
    response = await api.get(path, params={"with_jobs": "true"})
    rows = {item["job_id"]: item for item in map(orjson.loads, response.content.splitlines())}
    assert (rows[first]["job_state"], rows[first]["job_queue"]) == ("available", "email")
    assert (rows[second]["job_state"], rows[second]["job_queue"]) == ("scheduled", "default")
    assert rows[4_711]["job_state"] is None


async def test_interrupted_report_ends_with_an_error(
    new_api: NewApi, operation: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(items_api, "REPORT_PAGE_ROWS", 3)
    whole = read.items

    async def breaks(conn: Any, wanted: Any, after: int, *args: Any, **more: Any) -> Any:
        if after:
            raise RuntimeError("the server went away")
        return await whole(conn, wanted, after, *args, **more)

    monkeypatch.setattr(read, "items", breaks)
    with pytest.raises(RuntimeError, match="went away"):
        await new_api().get(f"/api/batch-ops/{operation}/report.csv")
