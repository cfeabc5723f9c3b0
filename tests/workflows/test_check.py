"""`awa workflow check` replays open workflows against new code."""

import asyncio
import importlib
import re
import sys
from uuid import uuid4

import pytest

from awa.testing import drain

pytestmark = [pytest.mark.server]

APP = """
import awa

client = awa.AsyncClient()
ran = []

def load(order: int) -> int:
    ran.append(order)
    return order

@client.task
async def charge(order: int) -> None: ...

@client.workflow(new_calls="run")
async def fulfil(order: int) -> None:
    await awa.step(load, order)
    await charge.run(order)
    await awa.receive("approved")
"""
STORED = """SELECT (SELECT count(*) FROM awa.workflow_steps), (SELECT count(*) FROM awa.jobs),
                   (SELECT sum(attempt) FROM awa.jobs)"""


@pytest.fixture
def module(no_context, tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)

    def write(source):
        name = f"app_{uuid4().hex}"
        (tmp_path / f"{name}.py").write_text(source)
        importlib.invalidate_caches()
        return name

    return write


def start_two(module, url, monkeypatch):
    async def start(app):
        async with app.client:
            for order in (1, 2):
                await app.fulfil.enqueue(order)
            await drain(app.client, reraise=True)

    name = module(APP.replace("AsyncClient()", f"AsyncClient({url!r})"))
    asyncio.run(start(importlib.import_module(name)))
    monkeypatch.setenv("AWA_DATABASE_URL", url)  # the command sets it


def test_each_kind_of_change_is_found_and_nothing_runs(
    awa, module, rows, database_url, monkeypatch
):
    start_two(module, database_url, monkeypatch)
    before = rows(STORED)
    wait = '    await awa.receive("approved")'
    for old, new, code, expected in [
        ("", "", 0, []),
        ("run(order)", "run(order + 1)", 4, [("mismatch", "charge")]),
        ("step(load, order)", "step.options(name='load')(load, 0)", 0, [("changed", "load")]),
        ("run(order)", "options(step='charge').run(0)", 0, [("changed", "charge")]),
        ("run(order)", "run(oder)", 4, [("error", "")]),
        ("fulfil(order: int", "fulfil(order: int, shop: str", 4, [("mismatch", "")]),
        ("def fulfil", "def other", 4, [("missing", "")]),
        ("    await charge.run(order)\n", "", 0, [("not_reached", "charge")]),
        (
            wait,
            f"    await awa.step(load, 0)\n{wait}",
            0,
            [("undecided", "receive:approved"), ("would_start", "load")],
        ),
    ]:
        name = module(APP.replace(old, new))
        ran = awa("--json", "workflow", "check", f"{name}:client")
        findings = ran.document["findings"]
        assert (ran.code, [(one["type"], one["step"]) for one in findings]) == (code, expected)
        assert {one["workflows"] for one in findings} <= {2}
        assert (ran.document["checked"], sys.modules[name].ran) == (2, [])
        strict = awa("workflow", "check", f"{module(APP.replace(old, new))}:client", "--strict")
        assert strict.code == (4 if expected and expected[0][0] != "changed" else 0)
    assert rows(STORED) == before


@pytest.mark.parametrize("flag", ["--strict", "--certain"])
def test_certain_refuses_what_is_undecided(awa, module, database_url, monkeypatch, flag):
    start_two(module, database_url, monkeypatch)
    other = "(awa.step(abs, 1) if order else charge.run(order)); ran.append('paid')"
    name = module(APP.replace("charge.run(order)", other))
    ran = awa("workflow", "check", f"{name}:client", flag)
    assert (ran.code, "can't tell for 2 of 2" in ran.err, sys.modules[name].ran) == (4, True, [])
    assert ran.out.count("→") == 2
    line = re.search(r"`(if await awa.patched.+?)`", " ".join(ran.err.split()))[1]
    settled = f"{line} await awa.step(abs, 1)\n    else: await charge.run(order)"
    for source in APP, APP.replace("await charge.run(order)", settled):
        assert awa("workflow", "check", f"{module(source)}:client", flag).code == 0


def test_renamed_parameter_is_named_with_its_repair(awa, module, database_url, monkeypatch, follow):
    async def start(app):
        async with app.client:
            await app.fulfil.enqueue(1)
            await drain(app.client, "default", reraise=True)
            return [job.id for job in await app.client.list_jobs("kind:charge")]

    def check(old, new):
        return awa("--json", "workflow", "check", f"{module(source.replace(old, new))}:client")

    source = APP.replace("@client.task", "@client.task(queue='cards')")
    name = module(source.replace("AsyncClient()", f"AsyncClient({database_url!r})"))
    children = asyncio.run(start(importlib.import_module(name)))
    monkeypatch.setenv("AWA_DATABASE_URL", database_url)

    (own,) = check("fulfil(order:", "fulfil(number:").document["findings"]
    assert "parameter number is missing" in own["detail"]
    assert "--rename" not in own["hint"]  # it would skip the workflow that has started

    (child,) = check("charge(order:", "charge(number:").document["findings"]
    assert re.search("no argument 'order'.*parameter number is missing", child["detail"])
    asyncio.run(follow(child["hint"], source="workflows/checking/check.py", changes=children))
    assert check("charge(order:", "charge(number:").code == 0


def test_all_databases_of_a_fleet_are_checked(two, bare, module, monkeypatch):
    start_two(module, two.urls["us"], monkeypatch)
    monkeypatch.delenv("AWA_DATABASE_URL")
    changed = APP.replace("run(order)", "run(0)")
    ran = bare("workflow", "check", f"{module(changed)}:client")
    assert (ran.code, "2 of 2 open workflows" in ran.err) == (4, True)
    assert bare("--database", "eu", "workflow", "check", f"{module(changed)}:client").code == 0
    monkeypatch.delenv("AWA_DATABASE_URL")
    two.value("us", "DELETE FROM awa.schema_migrations RETURNING 1")
    assert bare("workflow", "check", f"{module(APP)}:client").code == 1
