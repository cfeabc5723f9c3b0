"""A list stops if jobs have its values in another spelling, and one option accepts them."""

import io
import json
import shlex
from pathlib import Path
from typing import Any

import pytest

import awa as package
from awa.batch.preview.preview import preview
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.core.errors import ValidationError
from awa.core.query.advising import near_matches
from awa.core.query.filter import JobFilter
from awa.core.query.finding.walk import list_jobs
from awa.toolkit.cli.session import connections
from tests.batch.kit import Conn, add_jobs, claim_jobs, operate, value
from tests.fixtures.api import TOKENS, NewApi, error_of
from tests.fixtures.commands import Awa
from tests.fixtures.pages import Visitor
from tests.fixtures.two_databases import TwoDatabases

ACCEPT, IGNORE = {"near_matches": "accept"}, {"near_matches": "ignore"}


def listing(*values: Any, path: str = "n") -> dict[str, Any]:
    return {"args_in": {"path": path, "values": list(values)}}


async def add(conn: Conn, *values: Any) -> None:
    for one in values:
        await add_jobs(conn, 1, args={"n": one})


@pytest.mark.parametrize(
    ("listed", "stored"),
    [("#1001", 1001), ("1,001", 1001), ("Ada@B.org", "ada@b.org"), ("ÖZ STRASSE", "öz-straße"),
     ("ЖУК", "жук"), ("cafe\u0301", "café"), ("TRUE", True)],
)  # fmt: skip
async def test_a_near_match_stops_a_preview_and_a_submission(
    conn: Conn, listed: str, stored: Any
) -> None:
    await add(conn, stored, 1, "дом", "A-1", "a1")
    given, key = listing(listed, "A-1", "none"), str(stored).replace("True", "true")
    for call in preview, submit:
        with pytest.raises(ValidationError) as refused:
            await call(conn, "cancel", given, {})
        assert refused.value.details == {"similar": {listed: [key]}}
        assert f"“{listed}” (jobs have “{key}”)" in refused.value.message
    assert await value(conn, "SELECT count(*) FROM awa.batch_operations") == 0
    seen = await preview(conn, "cancel", given | ACCEPT, {})
    assert [job["args"]["n"] for job in seen["sample"]] == [stored, "A-1"]
    assert seen["unmatched"]["no_job"] == ["none"]


async def test_an_operation_stores_the_values_that_were_accepted(
    conn: Conn, runner: Runner
) -> None:
    await add(conn, 1001, 17)
    given = listing("#1001", 17)
    left_out = await preview(conn, "cancel", given | IGNORE, {})
    assert left_out["total_matched"] == 1
    assert any("jobs have “1001”" in warning for warning in left_out["warnings"])
    token = (await preview(conn, "cancel", given | ACCEPT, {}))["plan_token"]
    done = await operate(conn, runner, "cancel", {}, given | ACCEPT, plan_token=token)
    assert (done["processed"], done["filter"]) == (2, listing("1001", "17"))


async def test_values_that_resemble_no_unselected_job_stop_nothing(conn: Conn) -> None:
    await add(conn, "ada", "AB", "ab", "?", "Bo", 9)
    await claim_jobs(conn, "default", 2)
    given = listing("ada", "ADA", "AB", "!", "Bo Ek", "9,999", "none")
    assert (await submit(conn, "cancel", given, {}))["state"] == "pending"
    seen = await preview(conn, "set_priority", given, {"priority": 1})
    assert seen["unmatched"]["not_eligible"] == ["ada", "AB"]


async def test_a_repeated_request_returns_its_operation_despite_a_new_near_match(
    conn: Conn,
) -> None:
    first = await submit(conn, "cancel", listing("ADA"), {}, idempotency_key="once")
    await add(conn, "ada")
    again = await submit(conn, "cancel", listing("ADA"), {}, idempotency_key="once")
    assert again["id"] == first["id"]


@pytest.mark.parametrize("listed", ["1001 (edited)", "n: 1001", "5, 1001", "3 1001"])
async def test_a_value_with_the_value_of_a_job_in_it_is_never_accepted(
    conn: Conn, listed: str
) -> None:
    await add(conn, 1001)
    for option in {}, ACCEPT:
        with pytest.raises(ValidationError, match="a word in the value"):
            await preview(conn, "cancel", listing(listed) | option, {})
    assert (await preview(conn, "cancel", listing(listed) | IGNORE, {}))["total_matched"] == 0


async def test_near_matches_are_found_however_json_spells_them(conn: Conn) -> None:
    spellings = {
        "1e3": "#1000",
        "25E+2 ": "#2500",
        "7e-2": "#0.07",
        "12.50": "#12.5",
        r'"\u0051x"': "qx",
        r'"a\/\"b\tc"': "ABC",
        '"\uff37\uff39"': "wy",  # full-width letters
        "false": "FALSE",
    }
    for stored in spellings:
        await value(conn, "SELECT awa.enqueue('ship', %s::json)", f'{{"n": {stored}}}')
    for listed in spellings.values():
        with pytest.raises(ValidationError, match="jobs have"):
            await near_matches.for_change(conn, JobFilter.parse(listing(listed)))


async def test_true_selects_a_boolean(conn: Conn, runner: Runner) -> None:
    await add(conn, True, False, "true")
    await add_jobs(conn, 1, args={"items": [1]})
    assert len(await list_jobs(conn, JobFilter.parse(listing("true")), limit=9)) == 2
    seen = await preview(conn, "cancel", listing(1, path="items"), {})
    assert not any("No job has the argument" in warning for warning in seen["warnings"])
    assert any("is a list, an object or null" in warning for warning in seen["warnings"])
    done = await operate(conn, runner, "cancel", {}, listing("x", "false"), hold_jobs=True)
    assert done["processed"] == 1


async def test_hidden_values_are_neither_compared_nor_shown(conn: Conn, new_api: NewApi) -> None:
    await add_jobs(conn, 1, args={"card": "4242-4242"})
    admin, operator = (new_api(tokens=TOKENS, token=role) for role in ("admin", "operator"))
    given = listing("42424242", path="card")
    for path in "/api/batch-ops/preview", "/api/batch-ops":
        for option in {}, ACCEPT:
            body = {"op_kind": "cancel", "filter": given | option}
            error_of(await operator.post(path, json=body), 403, "forbidden")
        refused = await admin.post(path, json={"op_kind": "cancel", "filter": given})
        assert (refused.status_code, "4242-" in refused.text) == (422, False)
    with pytest.raises(ValidationError) as stopped:
        await preview(conn, "cancel", given, {})
    assert "4242" not in f"{stopped.value} {stopped.value.details}"


async def test_exports_and_listings_name_their_misses(
    conn: Conn, client: package.AsyncClient, new_api: NewApi, caplog: pytest.LogCaptureFixture
) -> None:
    await add(conn, "ada", "bo")
    with pytest.raises(ValidationError, match="jobs have “ada”"):
        await client.export_jobs(io.BytesIO(), "in:n=ADA,bo")
    assert await client.export_jobs(io.BytesIO(), "in:n=ADA,bo,cy near:accept") == 2
    assert "No job for 1 value: “cy”." in caplog.text
    assert len(await client.list_jobs("in:n=BO")) == 0
    assert "jobs have “bo”" in caplog.text
    assert len(await client.list_jobs("in:n=BO near:accept")) == 1
    api = new_api(tokens=TOKENS, token="viewer")
    exported = await api.get("/api/jobs/export.csv", params={"q": "id:1,999"})
    assert json.loads(exported.headers["Awa-Warnings"]) == ["No job for 1 id: “999”."]
    error_of(await api.get("/api/jobs/export.csv", params={"q": "in:n=ADA"}), 422, "invalid")
    page = (await api.get("/api/jobs", params={"q": "in:n=ADA,bo"})).json()
    assert "jobs have “ada”" in page["warnings"][0]
    page = (await api.get("/api/jobs", params={"q": "in:n=ADA,bo near:accept"})).json()
    assert len(page["items"]) == 2


def test_the_command_line_accepts_near_matches_with_an_option(awa: Awa) -> None:
    awa("enqueue", "--kind", "ship", "--args", '{"n": 1001}')
    Path("orders.txt").write_text("#1001\n9\n")
    options = ["--values-from", "orders.txt", "--arg", "n"]
    for command in ["bulk", "cancel", "--yes"], ["job", "export"], ["job", "list"]:
        stopped = awa(*command, *options)
        assert stopped.code == 2
        assert "--accept-near" in stopped.err
    exported = awa("job", "export", *options, "--accept-near", "--unmatched", "rest.csv")
    assert json.loads(exported.out)["args"] == {"n": 1001}
    assert "No job for 1 value: “9”." in exported.err
    assert Path("rest.csv").read_text("utf-8-sig").split() == ["n", "9"]
    for option, values in ("--accept-near", ["1001", "9"]), ("--ignore-near", ["#1001", "9"]):
        submitted = awa("bulk", "cancel", *options, option, "--yes", "--json").document
        assert submitted["filter"] == listing(*values)
    shown = awa("bulk", "cancel", *options, "--accept-near", "--preview").out
    again = awa(*shlex.split(shown.splitlines()[-1])[1:], "--yes", "--json")
    assert again.document["filter"] == listing("1001", "9")


async def test_the_console_shows_both_values_and_accepts_them(conn: Conn, console: Visitor) -> None:
    await add(conn, "ada", "bo")
    path = "/operations/new?op_kind=cancel&check=1&q=in:n%3DADA,bo"
    assert "“ADA” (jobs have “ada”)" in (await console.client.get(path)).text
    assert "jobs have “ada”" in (await console.client.get("/jobs?q=in:n%3DADA,bo")).text
    await console.get("/jobs", q="in:n=ADA,bo near:accept", by="kind")
    query = {"op_kind": "cancel", "check": "1", "q": "in:n=ADA,bo near:accept"}
    await console.send(await console.get("/operations/new", **query), "/operations/new")
    stored = await value(conn, "SELECT filter FROM awa.batch_operations")
    assert stored == listing("ada", "bo")


async def test_a_value_is_missing_only_if_no_database_of_a_fleet_has_it(two: TwoDatabases) -> None:
    for name, key in ("eu", "ADA"), ("us", "ada"), ("us", "bo"):
        two.value(name, f"""SELECT awa.enqueue('ship', '{{"n": "{key}"}}')""")
    databases = connections(two.urls)
    assert (await preview(databases, "cancel", listing("ADA"), {}))["total_matched"] == 1
    for call in preview, submit:
        with pytest.raises(ValidationError) as refused:
            await call(databases, "cancel", listing("ADA", "BO"), {})
        assert refused.value.details == {"similar": {"BO": ["bo"]}}
    given = listing("ADA", "BO") | ACCEPT
    seen = await preview(databases, "cancel", given, {})
    operation = await submit(databases, "cancel", given, {}, plan_token=seen["plan_token"])
    assert (seen["total_matched"], operation["filter"]) == (2, listing("ADA", "bo"))
