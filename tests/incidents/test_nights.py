"""Every night is played with and without protection, and must pass every check."""

import psycopg
import pytest

from awa.core.db.migrate import migrate
from tests.conftest import STORAGE
from tests.incidents import simulated
from tests.incidents.checks import CHECKS, count
from tests.incidents.live import LiveStage
from tests.incidents.nights import LIVE_NIGHTS, LONG_NIGHTS, QUICK_NIGHTS, generated

SOAK_SEEDS = 40


@pytest.fixture
def play(databases, simulated_url, tmp_path):
    """Return a function that plays a night in a database of its own."""

    async def play_night(night, name):
        is_live = night.handlers != "simulated"
        with databases.empty() if is_live else databases.copy_of(simulated_url) as url:
            async with await psycopg.AsyncConnection.connect(url, autocommit=True) as conn:
                if is_live:
                    await migrate(conn, STORAGE)
                    stage = LiveStage(night, conn, url, tmp_path / name)
                else:
                    stage = simulated.SimulatedStage(night, conn)
                return await stage.play(with_reports=name == "protected")

    return play_night


@pytest.mark.parametrize(
    "night",
    [
        *QUICK_NIGHTS,
        *(pytest.param(night, marks=pytest.mark.long) for night in LONG_NIGHTS),
        # Their results depend on the speed of the machine.
        *(pytest.param(night, marks=pytest.mark.soak) for night in LIVE_NIGHTS),
        *(pytest.param(generated(seed), marks=pytest.mark.soak) for seed in range(SOAK_SEEDS)),
    ],
    ids=lambda night: night.name,
)
async def test_protection_does_no_harm_and_reports_are_true(night, play):
    played = await play(night, "protected")
    unprotected = await play(night.without_protection(), "unprotected")
    print(night, *(f"{e['at_s']:6.1f} {e['description']}" for e in played.timeline), sep="\n")
    for end in ("completed", "failed", "expired"):
        print(end, [count(night, p, [end], night.length_s) for p in (played, unprotected)])
    broken = []
    for check in CHECKS:
        try:
            check(night, played, unprotected)
        except AssertionError as problem:
            broken.append(f"{check.__name__}: {problem}")
    assert not broken, "\n".join(broken)
