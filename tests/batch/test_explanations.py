"""Previews and results tell different errors, misspelt names and repeated work apart."""

from pathlib import Path

import pytest
from rich.console import Console

from awa.batch import service
from awa.batch.cli.preview import preview_page
from awa.batch.cli.render import operation_page
from awa.batch.preview.preview import preview
from awa.batch.request import trial
from awa.batch.request.records import read
from awa.batch.run.runner import Runner
from awa.batch.submit import approval_decisions
from awa.batch.submit.submit import submit
from awa.core.errors import Forbidden
from awa.core.query.advising import remarks
from awa.dead_letters import service as dead_letters
from awa.timeline.wording import describe
from tests.batch.kinds.states import end
from tests.batch.kit import Conn, add_jobs, operate, value
from tests.batch.trials import advance, sampled
from tests.fixtures.commands import Awa
from tests.fixtures.engine import World
from tests.fixtures.pages import Visitor

WORK = {"kind": "work"}
BOTH = "“HTTP 503 from gateway” (7 jobs); “HTTP 404 from gateway” (3 jobs)"


async def fail_in_two_ways(conn: Conn, queue: str) -> None:
    world = await World.on(conn)
    for code, jobs in ((404, 3), (503, 7)):
        error = {"error": f"HTTP {code} from gateway", "kind": "E"}
        await world.finish(await world.claim(jobs, queue), "failed", error=error)


def printed(page: object, width: int = 200) -> str:
    console = Console(width=width, color_system=None)
    with console.capture() as capture:
        console.print(page)
    return capture.get()


async def test_failed_trial_keeps_its_variants_until_an_erasure(
    conn: Conn, runner: Runner, console: Visitor
) -> None:
    operation = await sampled(conn, runner)
    await fail_in_two_ways(conn, "new")
    operation = await advance(conn, runner, operation)
    text = printed(operation_page(operation, fates=await service.fates(conn, operation)))
    assert "7: HTTP 503 from gateway\n  3: HTTP 404 from gateway" in text
    assert "by the trial" in text
    page = await console.get(f"/operations/{operation['id']}", part="since")
    assert page.says("3 jobs: HTTP 404")
    (warning,) = (await preview(conn, "retry", WORK, {}))["warnings"]
    assert BOTH in warning
    await operate(conn, runner, "retry", {}, WORK)
    assert BOTH in trial.of_operation(await read.get(conn, operation["id"]))
    await operate(conn, runner, "erase", {}, {"queue": "new"})
    assert "gateway" not in str(await read.get(conn, operation["id"]))


async def test_dead_letters_have_variants(conn: Conn, console: Visitor) -> None:
    await dead_letters.enable(conn, "default", enabled=True)
    await add_jobs(conn, 10)
    await fail_in_two_ways(conn, "default")
    assert (await console.get("/dead-letters")).says("3 jobs: HTTP 404")
    assert BOTH in (await preview(conn, "retry_from_dlq", WORK, {}))["warnings"][0]


async def test_new_values_of_arguments_stay_out_of_urls(conn: Conn, console: Visitor) -> None:
    await add_jobs(conn, 1, args={"n": 1})
    page = await console.get("/operations/new")
    fields = {"q": "in:n=1,2", "op_kind": "edit_args", "edit_args.set": "key=hunter2", "check": "1"}
    for action, more in (("check", {}), ("list", {"values": "1\n2", "arg": "n"})):
        shown = await console.send(page, f"/operations/new/{action}", 200, **fields, **more)
        links = [anchor.attributes.get("href", "") for anchor in shown.all("a")]
        assert "hunter2" not in "".join(links)
        if action == "check":
            assert shown.says("1 job will be")
            download = next(link for link in links if "unmatched.csv" in link)
            assert "2,no_job" in (await console.client.get(download)).text


async def test_only_arguments_are_shortened(conn: Conn) -> None:
    await add_jobs(conn, 1, kind="send_the_monthly_invoice_mail", args={"text": "x" * 200})
    seen = await preview(conn, "erase", {"queue": "default"}, {})
    _title, _header, row, *_ = printed(preview_page(seen), 80).splitlines()
    *cells, args = row.split(maxsplit=5)
    assert cells[1:] == ["send_the_monthly_invoice_mail", "available", "->", "deleted"]
    assert "…" in args


def test_windows_1252_is_refused_with_the_way_to_save_it(awa: Awa) -> None:
    awa("enqueue", "--kind", "ship", "--args", '{"order_id": 17, "name": "Müller"}')
    Path("orders.csv").write_bytes("name;order_id\r\nMüller;17\r\n".encode("cp1252"))
    for arg in ("order_id", "name"):
        options = ("--op-kind", "cancel", "--values-from", "orders.csv", "--arg", arg, "--json")
        ran = awa("batch-ops", "preview", *options)
        assert ran.code == 2
        assert all(text in ran.out + ran.err for text in ("orders.csv", "save it as UTF-8"))


async def test_misspelt_argument_gets_a_hint(conn: Conn) -> None:
    await add_jobs(conn, 1, args={"order_id": 100_001})
    where = {"args_in": {"path": "orderid", "values": ["100,001", "#7"]}}
    text = " ".join((await preview(conn, "cancel", where, {}))["warnings"])
    assert "No job has the argument 'orderid'. Did you mean 'order_id'?" in text
    assert "“100,001”, #7." in text


async def test_kind_of_older_jobs_is_suggested(conn: Conn, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remarks, "KNOWN_MAX_ROWS", 5)
    for kind in ("work", "ship", "work"):
        await add_jobs(conn, 10, kind=kind)
    assert "Did you mean 'ship'?" in (await remarks.about(conn, {"kind": "shp"}))[0]


async def test_second_rerun_counts_originals_and_copies(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 1)
    await end(conn, "default", "completed")
    assert len((await preview(conn, "rerun", WORK, {}))["warnings"]) == 1
    await operate(conn, runner, "rerun", {}, WORK)
    await end(conn, "default", "completed")
    warnings = (await preview(conn, "rerun", WORK, {}))["warnings"]
    assert "Already rerun: 1 job. Copies that an earlier rerun made: 1 job." in str(warnings)


async def test_viewer_learns_that_approving_needs_an_operator(conn: Conn) -> None:
    operation, role = await submit(conn, "cancel", WORK, {}), f"viewer_{conn.info.dbname}"
    await conn.execute(f'CREATE ROLE "{role}"')
    try:
        await value(conn, "SELECT awa.grant_role(%s, 'viewer')", role)
        await conn.execute(f'SET ROLE "{role}"')
        for answer in (approval_decisions.approve, approval_decisions.reject):
            with pytest.raises(Forbidden, match="role of an operator"):
                await answer(conn, operation["id"])
    finally:
        await conn.execute(f'RESET ROLE; DROP OWNED BY "{role}"; DROP ROLE "{role}"')


def test_timeline_describes_filter_fields_in_words() -> None:
    more = ["args_in", "created_at_lt"]
    details = {"op_kind": "cancel", "filter": {}, "spec": {}, "more_conditions": more}
    assert describe("operation.submitted", "1", details).endswith("by a list of values and age")
