"""The lines that a handler prints survive the end of its process."""

import asyncio
from pathlib import Path

import pytest

import awa
from awa.apps.supervisor.policy import Policy
from tests.apps.supervisor.supervised import WAIT_S, Run

PROVE = "INSERT INTO awa.crashes SELECT now(), 'process', NULL, now(), '{in_kind}', 0, 'ended'"
TASKS = """
def print_and_die():
    print("last words")
    os.kill(os.getpid(), 9)

@client.task(dict, kind="in_pool", executor="process")
def in_pool(job):
    print_and_die()

@client.task(dict, kind="in_kind")
def in_kind(job):
    print_and_die()
"""


@pytest.mark.long
@pytest.mark.parametrize("kind", ["in_pool", "in_kind"])
async def test_line_of_a_killed_process_is_in_the_output(
    run: Run,
    *,
    client: awa.AsyncClient,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
    kind: str,
) -> None:
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    module = tmp_path / "shop.py"
    module.write_text(await asyncio.to_thread(module.read_text) + TASKS)
    async with client.connection() as conn:
        for _ in range(5):
            await conn.execute(PROVE)
    (worker,) = (await run(Policy())).processes
    await client.wait_job(await client.insert({}, kind=kind, max_attempts=1), timeout=WAIT_S)
    assert not worker.exited.done()
    assert "last words" in capfd.readouterr().out
