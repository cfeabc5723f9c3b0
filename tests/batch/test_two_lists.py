"""A search with IDs and other terms names the IDs that miss, and the values that miss."""

import pytest

from awa.batch.preview.counting.list_reports import merge_reports
from tests.batch.kit import add_jobs, operate

UNKNOWN = "999999"


@pytest.fixture
async def ids(conn):
    """Two jobs of acme, one of another tenant, and an ID without a job."""
    jobs = await add_jobs(conn, 2, args={"tenant": "acme"}, tags=["acme"])
    jobs += await add_jobs(conn, 1, args={"tenant": "globex"})
    return [*map(str, jobs), UNKNOWN]


def misses(report):
    return report["path"], report["no_job"], report["not_eligible"]


async def test_console_names_the_pasted_ids_that_miss(console, ids):
    page = await console.get("/operations/new", q="arg:tenant=acme", op_kind="cancel")
    page = await console.send(page, "/operations/new/list", 200, values="\n".join(ids))
    page = await console.submit(page, "/operations/new/check", op_kind="cancel", check="1")
    named = [line.one(class_="mono").text for line in page.all(class_="op-values")]
    assert named == [UNKNOWN, ids[2]]
    assert not page.says("selects a job")
    assert UNKNOWN in (await console.client.get(page.link("unmatched.csv"))).text


async def test_ids_that_all_select_a_job_get_no_warning(console, ids):
    search = f"arg:tenant=acme id:{ids[0]},{ids[1]}"
    page = await console.get("/operations/new", q=search, op_kind="cancel", check="1")
    assert page.says("Every id in the search selects a job.")
    assert not list(page.all(class_="op-values"))


@pytest.mark.parametrize("term", ["arg:tenant=acme", "tag:acme"])
async def test_preview_names_the_ids_that_other_terms_leave_out(client, ids, term):
    preview = await client.preview_batch_operation("cancel", {}, f"{term} id:{','.join(ids)}")
    assert misses(preview["unmatched"]) == (None, [UNKNOWN], [ids[2]])
    for job_id in ids[2:]:
        assert len([text for text in preview["warnings"] if text.endswith(f" {job_id}.")]) == 1


@pytest.mark.parametrize("values", [["acme", "none"], ["acme", "none", "nor", "not"]])
async def test_reports_cover_both_lists_and_begin_with_the_longer(
    client, conn, runner, ids, values
):
    search = {"args_in": {"path": "tenant", "values": values}, "ids": list(map(int, ids))}
    previewed = (await client.preview_batch_operation("cancel", {}, search))["unmatched"]
    operation = await operate(conn, runner, "cancel", {}, search)
    stored = await client.get_unmatched_values(operation["id"])
    expected = [("tenant", sorted(values[1:]), []), (None, [UNKNOWN], [ids[2]])]
    for report in (previewed, stored):
        first, other = expected if len(values) >= len(ids) else reversed(expected)
        for part, (path, no_job, not_eligible) in ((report, first), (report["other_list"], other)):
            assert misses(part | {"no_job": sorted(part["no_job"])}) == (path, no_job, not_eligible)


def test_fleet_merges_each_list_by_itself():
    def part(ids, values):
        empty = {"not_eligible": [], "unchecked": []}
        return empty | {
            "path": None,
            "no_job": ids,
            "other_list": empty | {"path": "n", "no_job": values},
        }

    merged = merge_reports([part(["1", "2"], ["1", "3"]), part(["2"], ["3"])], is_complete=True)
    assert merged == part(["2"], ["3"])


def test_list_and_export_name_the_ids_that_miss(awa, tmp_path):
    for tenant in ("acme", "globex"):
        awa("enqueue", "--kind", "k", "--args", f'{{"tenant": "{tenant}"}}')
    other, own = (job["id"] for job in awa("--json", "job", "list").document["items"])
    search = f"arg:tenant=acme id:{own},{other}"
    assert (
        f"No job for 1 id: “{other}”." in awa("--json", "job", "list", search).document["warnings"]
    )
    rest = tmp_path / "rest.csv"
    assert awa("job", "export", search, "--unmatched", str(rest)).code == 0
    assert rest.read_text("utf-8-sig").split() == ["job_id", str(other)]
