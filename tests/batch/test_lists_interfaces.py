"""Lists on the command line, over HTTP, in the console and in a fleet."""

import csv
import re
import shlex
from pathlib import Path

import httpx
import pytest

import awa as package
from awa.batch import service
from awa.batch.preview import preview as previews
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.core.db.pool import make_pool
from awa.toolkit.cli.session import connections
from tests.batch.kit import Conn, add_jobs, new_runner, operate, run_to_end
from tests.fixtures.api import TOKENS, NewApi, error_of
from tests.fixtures.commands import Awa
from tests.fixtures.pages import ORIGIN, Visit, Visitor
from tests.fixtures.two_databases import TwoDatabases

FILLERS = [f"x{number}" for number in range(100)]


def test_preview_prints_a_short_command_and_writes_the_unmatched_values(awa: Awa) -> None:
    awa("enqueue", "--kind", "ship", "--args", '{"order_id": 17}')
    Path("orders.csv").write_text("\n".join(["order_id", "17", "=1+1", *FILLERS]))
    options = ["--op-kind", "cancel", "--values-from", "orders.csv", "--arg", "order_id"]
    ran = awa("batch-ops", "preview", *options, "--unmatched", "rest.csv")
    assert "Read 102 values from column 1, `order_id`." in ran.out
    assert "No job for 101 values" in ran.out
    assert not re.search(r"\bx50\b", ran.out)  # the plan token has random characters
    assert Path("rest.csv").read_text("utf-8-sig").splitlines()[:2] == [
        "order_id,reason",
        "'=1+1,no_job",
    ]
    command = shlex.split(ran.out.splitlines()[-1])[1:]
    assert awa(*command, "--yes", "--json").document["filter"]["args_in"]["path"] == "order_id"
    again = awa("batch-ops", "preview", *options[:3], "rest.csv", *options[4:], "--json")
    assert again.document["unmatched"]["no_job"] == ["=1+1", *FILLERS]


@pytest.mark.parametrize(
    "options",
    [
        ["--values-from", "ids.txt"],
        ["--arg", "order_id"],
        ["--column", "id"],
        ["--ids-from", "ids.txt", "--values-from", "ids.txt", "--arg", "a"],
        ["--ids-from", "ids.txt", "--filter", '{"ids": [2]}'],
        ["--ids-from", "ids.txt", "--ids-from", "other.txt"],
        ["--ids-from", "missing.txt"],
        ["--ids-from", "ids.txt", "--unmatched", "missing/rest.csv"],
        ["--filter", '{"kind": "a"}', "--unmatched", "rest.csv"],
    ],
)
def test_incomplete_list_options_submit_nothing(awa: Awa, options: list[str]) -> None:
    Path("ids.txt").write_text("1\n")
    ran = awa("batch-ops", "submit", "--op-kind", "cancel", "--yes", "--json", *options)
    assert ran.error["code"] == "invalid"
    assert awa("batch-ops", "list", "--json").document["items"] == []


@pytest.mark.parametrize("more", [[], FILLERS], ids=["short", "long"])
async def test_only_admins_can_compare_hidden_values_with_a_list(
    conn: Conn, runner: Runner, new_api: NewApi, more: list[str]
) -> None:
    await add_jobs(conn, 1, args={"card": {"number": "4242"}})
    job_filter = {"args_in": {"path": "card.number", "values": ["4242", "1111", *more]}}
    admin, operator = (new_api(tokens=TOKENS, token=role) for role in ("admin", "operator"))
    body = {"op_kind": "cancel", "filter": job_filter}
    for path in "/api/batch-ops/preview", "/api/batch-ops":
        error_of(await operator.post(path, json=body), 403, "forbidden")
    assert (await admin.post("/api/batch-ops/preview", json=body)).json()["total_matched"] == 1
    done = await operate(conn, runner, "cancel", {}, job_filter)
    path = f"/api/batch-ops/{done['id']}"
    assert (await operator.get(path)).json()["filter"]["args_in"]["values"] == ["•••"]
    for end in "unmatched", "unmatched.csv":
        error_of(await operator.get(f"{path}/{end}"), 403, "forbidden")
        assert "1111" in (await admin.get(f"{path}/{end}")).text
    if more:
        body["filter"] = {"args_in": done["filter"]["args_in"] | {"path": "order_id"}}
        error_of(await operator.post("/api/batch-ops/preview", json=body), 422, "invalid")


async def upload(visitor: Visitor, content: bytes, **fields: str) -> httpx.Response:
    form = (await visitor.get("/operations/new")).form("/list")
    return await visitor.client.post(
        form.action,
        data={**form.fields, **fields},
        files={"file": ("orders.csv", content)},
        headers={"Origin": ORIGIN},
    )


def search_of(response: httpx.Response) -> str:
    assert response.status_code == 200
    return re.findall(r'id="q" name="q" value="([^"]*)"', response.text)[0]


async def test_an_upload_replaces_the_list_of_a_search(conn: Conn, console: Visitor) -> None:
    await add_jobs(conn, 2, args={"order_id": 17})
    content = "\r\n".join(["name\torder_id", *(f"a\t{n}" for n in range(500))]).encode()
    response = await upload(console, content, arg="order_id", q="kind:work in:order_id=1")
    assert "Read 500 values from column 2, `order_id`." in response.text
    assert "<mark>0</mark>" in response.text
    assert "<mark>a</mark>" not in response.text
    query = {"q": search_of(response)}
    preview = await console.client.get(
        "/operations/new", params=query | {"op_kind": "cancel", "check": "1"}
    )
    assert "Read 500 values from column 2, `order_id`." in preview.text
    assert query["q"].startswith("kind:work list:order_id=500-")
    download = await console.client.get(
        "/operations/new/unmatched.csv", params={"q": query["q"], "op_kind": "cancel"}
    )
    assert len(list(csv.DictReader(download.text.splitlines()))) == 499
    refused = await upload(console, content, arg="customer")
    assert refused.status_code == 422
    assert "choose the column" in refused.text


async def test_viewers_store_no_list_and_secrets_stay_out_of_the_address(
    visit: Visit, console: Visitor
) -> None:
    viewer = visit(tokens=TOKENS)
    await viewer.log_in("viewer")
    assert search_of(await upload(viewer, b"1\n2\n")) == "id:1,2"
    assert (await upload(viewer, "\n".join(FILLERS).encode(), arg="a")).status_code == 403
    operator = visit(tokens=TOKENS)
    await operator.log_in("operator")
    assert (await upload(operator, b"hunter2", arg="password")).status_code == 403
    assert "hunter2" not in search_of(await upload(console, b"hunter2", arg="password"))


async def test_a_fleet_reports_values_that_match_in_no_database(
    two: TwoDatabases,
) -> None:
    for name, order, run_at in ("eu", 1, "2100-01-01"), ("us", 2, "2100-01-01"), ("us", 3, "now"):
        two.value(name, f"""SELECT awa.enqueue('ship', '{{"n": {order}}}', run_at => '{run_at}')""")
    job_filter = {"args_in": {"path": "n", "values": [1, 2, 3, *FILLERS]}, "state": "scheduled"}
    report = {"path": "n", "no_job": FILLERS, "not_eligible": ["3"], "unchecked": []}
    databases = connections(two.urls)
    assert (await previews.preview(databases, "cancel", job_filter, {}))["unmatched"] == report
    with two.down("us"):
        partial = (await previews.preview(databases, "cancel", job_filter, {}))["unmatched"]
        operation = await submit(databases, "cancel", job_filter, {})
    assert (partial["no_job"], partial["unchecked"]) == ([], ["2", "3", *FILLERS])
    token = (await service.preview_missing(databases, operation["id"]))["plan_token"]
    await service.submit_missing(databases, operation["id"], plan_token=token)
    for name, url in two.urls.items():
        async with make_pool(url, min_size=0, max_size=2) as pool, databases[name]() as conn:
            await run_to_end(await new_runner(conn, pool))
    async with package.Fleet(two.urls) as fleet:
        assert await fleet.get_unmatched_values(operation["id"]) == report | {"unreachable": {}}


def test_whole_lines_are_not_reported_as_a_column(awa, tmp_path):
    path = tmp_path / "names.txt"
    path.write_text("Smith, Ada\n")
    listed = ("--values-from", str(path), "--arg", "name", "--column", "line")
    assert "Read 1 value from whole lines" in awa("bulk", "cancel", *listed, "--preview").out
