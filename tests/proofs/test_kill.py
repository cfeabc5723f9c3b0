"""SIGKILL of workers and leaders at random moments: no job is lost, repeated or counted twice.

These are the rounds of every test run. `make soak` continues for much longer (tests/soak).
"""

from pathlib import Path

import pytest

from tests.conftest import Connect
from tests.proofs.kill.chaos import ChaosTest
from tests.proofs.kill.processes import ProcessGroup

WORKER_ROUNDS = 65
LEADER_ROUNDS = 35
STATES = {"pending", "scanning", "running", "paused", "cancelling"}


@pytest.mark.slow
@pytest.mark.timeout(900)
async def test_no_job_is_lost_or_repeated_when_processes_are_killed(
    database_url: str, connect: Connect, tmp_path: Path
) -> None:
    log = tmp_path / "log"
    with ProcessGroup(database_url, log) as processes:
        chaos = ChaosTest(await connect(), processes, seed=1)
        await chaos.run(workers=WORKER_ROUNDS, leaders=LEADER_ROUNDS, states=STATES)
    assert chaos.kills.total() >= WORKER_ROUNDS + LEADER_ROUNDS
    assert chaos.kills.keys() >= STATES
    assert "deadlock" not in log.read_text()
    assert "ended by itself" not in log.read_text()
