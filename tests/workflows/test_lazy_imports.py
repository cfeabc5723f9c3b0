"""A new worker replays a workflow although no step has triggered its `lazy import` there."""

import subprocess
import sys
from importlib import import_module

import pytest

import awa
from awa.testing import drain
from awa.workflows.values.typed import build

pytestmark = pytest.mark.skipif(sys.version_info < (3, 15), reason="needs Python 3.15")

PAYMENTS = """
from dataclasses import dataclass
import awa

class Declined(awa.TerminalError): ...

@dataclass
class Receipt:
    total: int
"""
SHOP = """
from typing import Any
import awa
lazy from lazy_payments import Declined, Receipt

async def decline():
    raise Declined("no funds")

async def accept() -> dict[str, Any]:
    return {"receipt": Receipt(7)}

async def declined():
    try:
        await awa.step(decline)
    except Declined as error:
        await awa.receive("go")
        return repr(error)

async def accepted():
    paid = await awa.step(accept)
    await awa.receive("go")
    return repr(paid["receipt"])
"""


def forget_modules():
    for name in ("lazy_shop", "lazy_payments", "lazy_payments.models", "lazy_unused"):
        sys.modules.pop(name, None)


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    (tmp_path / "lazy_payments").mkdir()
    (tmp_path / "lazy_payments/__init__.py").write_text("from .models import Declined, Receipt")
    (tmp_path / "lazy_payments/models.py").write_text(PAYMENTS)
    (tmp_path / "lazy_unused.py").write_text(PAYMENTS)
    (tmp_path / "lazy_shop.py").write_text(SHOP)
    monkeypatch.syspath_prepend(tmp_path)
    yield
    forget_modules()


@pytest.mark.parametrize(
    ("kind", "expected"), [("declined", "Declined('no funds')"), ("accepted", "Receipt(total=7)")]
)
async def test_replay_finds_the_class_of_a_recorded_value(client, database_url, kind, expected):
    job = await client.workflow(getattr(import_module("lazy_shop"), kind)).enqueue()
    await drain(client)
    await client.signal(job, "go")
    forget_modules()
    async with awa.AsyncClient(database_url) as restarted:
        restarted.workflow(getattr(import_module("lazy_shop"), kind))
        assert [ran.returned for ran in await drain(restarted)] == [expected]


def test_stored_name_imports_no_module_that_the_code_does_not_import():
    with pytest.raises(ValueError, match="Receipt"):
        build("lazy_unused:Receipt", {"total": 7})
    assert "lazy_unused" not in sys.modules


def test_own_pool_sends_arrays_if_all_imports_are_lazy(database_url):
    program = """
import asyncio, sys
import awa
from awa.core.db.arrays import int8_array

async def main():
    async with awa.AsyncClient(sys.argv[1]) as client, client.connection() as conn:
        await conn.execute("SELECT %b", [int8_array([7])])

asyncio.run(main())
"""
    command = [sys.executable, "-X", "lazy_imports=all", "-c", program, database_url]
    subprocess.run(command, check=True, timeout=60)
