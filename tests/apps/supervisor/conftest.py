"""A supervisor in the test's process."""

import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from awa.apps.supervisor.policy import Policy
from awa.apps.supervisor.supervisor import Supervisor
from tests.apps.supervisor.supervised import MODULE, WAIT_S, Run
from tests.fixtures.commands import with_limits


@pytest.fixture
async def run(
    database_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Run]:
    """Start a supervisor with worker processes for the tasks in supervised.py."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("AWA_DATABASE_URL", database_url)
    monkeypatch.setenv("AWA_CANCEL_GRACE_S", "0")
    monkeypatch.setenv("AWA_SHUTDOWN_TIMEOUT_S", "0.1")
    monkeypatch.setattr("awa.apps.supervisor.process.KILL_AFTER_S", WAIT_S)
    for name, value in with_limits().items():
        monkeypatch.setenv(name, value)
    (tmp_path / "shop.py").write_text(MODULE)
    started: list[Supervisor] = []
    queues = ("--queue=default=1", "--queue=risky=1")

    async def begin(policy: Policy, *options: str, processes: int = 1) -> Supervisor:
        command = (sys.executable, "-P", "-m", "awa", "worker", "run", "shop:client", *queues)
        started.append(Supervisor((*command, *options), processes, policy))
        await started[0].start()
        return started[0]

    yield begin
    for supervisor in started:
        await supervisor.stop()
