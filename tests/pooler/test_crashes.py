"""A crash is reported through PgBouncer, and for each database of a fleet."""

import psycopg
import pytest

import awa
from tests.fixtures.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.slow]

MODULE = """
import asyncio, os, awa
fleet = awa.Fleet({"eu": os.environ["EU_URL"], "us": os.environ["US_URL"]})

@fleet.task(max_attempts=2)
async def sound() -> None:
    while not os.path.exists("crashed"):
        await asyncio.sleep(0.01)

@fleet.task
async def poison() -> None:
    await asyncio.sleep(0.2)
    open("crashed", "w").close()
    os._exit(3)

@fleet.workflow
async def order() -> str:
    try:
        await poison.run()
    except Exception as error:
        return str(error)
    return "completed"
"""


def test_workflow_learns_that_its_child_killed_the_worker(pooled_url, second_url, start, tmp_path):
    (tmp_path / "shop.py").write_text(MODULE)
    with awa.Client(pooled_url) as eu, awa.Client(second_url) as us:
        us.insert_many([{}] * 3, kind="sound", max_attempts=2)
        order = eu.insert({}, kind="order")
        settings = {"EU_URL": pooled_url, "US_URL": second_url, "AWA_RUNTIME_STALE_S": "3600"}
        start("worker", "run", "shop:fleet", **settings)
        assert "killed its worker" in eu.result(order.id, timeout=120)
        (child,) = eu.list_jobs(state="failed")
        assert [error["kind"] for error in child.errors] == ["RuntimeLost"] * 3 + ["WorkerKilled"]
    with psycopg.connect(second_url, autocommit=True) as conn:
        completed = "SELECT count(*) FROM awa.jobs WHERE state = 'completed'"
        until(lambda: conn.execute(completed).fetchone() == (3,), invariant=True)
