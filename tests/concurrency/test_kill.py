"""SIGKILL of workers and leaders at random moments: no job is lost, repeated or counted twice.

`make soak` continues for much longer (tests/soak).
"""

from pathlib import Path

import pytest

from tests.concurrency.kill.chaos import ChaosTest
from tests.concurrency.kill.processes import ProcessGroup
from tests.conftest import Connect

STATES = {"pending", "scanning", "running", "paused", "cancelling"}


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("workers", "leaders"), [(8, 6), pytest.param(65, 35, marks=pytest.mark.long)]
)
async def test_no_job_is_lost_or_repeated_when_processes_are_killed(
    database_url: str, connect: Connect, tmp_path: Path, workers: int, leaders: int
) -> None:
    log = tmp_path / "log"
    with ProcessGroup(database_url, log) as processes:
        chaos = ChaosTest(await connect(), processes, seed=1)
        await chaos.run(workers=workers, leaders=leaders, states=STATES)
    assert chaos.kills.total() >= workers + leaders
    assert chaos.kills.keys() >= STATES
    assert "deadlock" not in log.read_text()
    assert "ended by itself" not in log.read_text()
