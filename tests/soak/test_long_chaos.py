"""Kill 1,000 leaders and 2,000 workers."""

from pathlib import Path

import pytest

from tests.concurrency.kill.chaos import ChaosTest
from tests.concurrency.kill.processes import ProcessGroup
from tests.conftest import Connect

RUNS = 10
WORKER_ROUNDS, LEADER_ROUNDS = 200, 100


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(100, 100 + RUNS))
async def test_no_job_is_lost_after_many_kills(
    database_url: str, connect: Connect, tmp_path: Path, seed: int
) -> None:
    log = tmp_path / "log"
    with ProcessGroup(database_url, log) as processes:
        chaos = ChaosTest(await connect(), processes, seed)
        await chaos.run(workers=WORKER_ROUNDS, leaders=LEADER_ROUNDS)
    assert "deadlock" not in log.read_text()
    assert "ended by itself" not in log.read_text()
