"""Forks warm worker and leader processes: `python -m tests.concurrency.kill.fork_server URL`.

Each input line is the role of a new process, and each output line its process id. A fork takes
milliseconds, a new interpreter half a second, so hundreds of processes can start and die within a
minute. The parent opens no connection and runs no event loop, so that a child can't inherit any.
"""

import asyncio
import contextlib
import logging
import os
import random
import signal
import sys
from collections.abc import Callable, Coroutine
from typing import Any

import awa
from awa.apps.maintenance.leader import Timing
from awa.apps.worker.attempts import crash_decision
from awa.core.db import catalog
from awa.core.engine.working import crash_limits
from awa.core.settings import Settings

log = logging.getLogger("fork_server")

WORKED_QUEUES = ("default", "other")
NEVER_S = 3600.0
# Counts how often this attempt has started, which must never be more than once.
EFFECT = """
    INSERT INTO effects AS e (job_id, attempt) VALUES (%s, %s)
    ON CONFLICT (job_id, attempt) DO UPDATE SET times = e.times + 1
"""


def main(work: Callable[[str], Coroutine[Any, Any, None]]) -> None:
    """Fork processes until the input ends, then stop them. Workers run `work` with the URL."""
    # Read the module before forking, because its file may be edited during a long run.
    catalog.migrations()
    catalog.definitions()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    children: list[int] = []
    for line in sys.stdin:
        pid = os.fork()
        if pid == 0:
            _run_child(line.strip(), sys.argv[1], work)
        children.append(pid)
        sys.stdout.write(f"{pid}\n")
        sys.stdout.flush()
    for child in children:
        with contextlib.suppress(ChildProcessError, ProcessLookupError):
            os.waitpid(child, os.WNOHANG)  # raises if it has ended: another process may have its id
            os.kill(child, signal.SIGKILL)


def _run_child(role: str, url: str, work: Callable[[str], Coroutine[Any, Any, None]]) -> None:
    """Run the child process; never returns."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    os.close(0)
    random.seed()
    # Among hundreds of random kills, four can hit one job, which would then fail as a culprit.
    crash_decision.ALONE_FROM_CRASHES = 1000
    # Two of them can also hit a trial of the kind, which is then held back.
    crash_limits.HOLD_MAX_S = 0.2
    logging.basicConfig(level=logging.WARNING, format=f"{os.getpid()} {role}: %(message)s")
    try:
        asyncio.run(work(url) if role == "worker" else _lead(url))
    except BaseException:
        log.exception("ended by itself")
    os._exit(1)


def quick_settings() -> Settings:
    """Settings that notice a dead process quickly and split an operation into many chunks."""
    return Settings(
        heartbeat_interval_s=0.2,
        runtime_stale_s=1.0,
        poll_min_ms=5,
        poll_max_ms=50,
        batch_chunk_ms=20,
        batch_concurrency=3,
    )


async def _work(url: str) -> None:
    client = awa.AsyncClient(url, settings=quick_settings(), listen=random.random() < 0.5)

    @client.task(dict, kind="work")
    async def work(job: awa.Job[dict[str, object]]) -> None:
        async with client.connection() as conn:
            await conn.execute(EFFECT, [job.id, job.attempt])
        await asyncio.sleep(random.random() * 0.02)

    await client.start([(queue, 10) for queue in WORKED_QUEUES], roles={"worker"})
    await asyncio.sleep(NEVER_S)


def _timing(_: Settings) -> Timing:
    """Use a long lease, but check it often.

    The lease must outlast a pause of the machine. The chaos test releases the leases of killed
    leaders.
    """
    return Timing(
        lease_ttl_s=10.0, renew_interval_s=0.2, renew_again_s=0.1, election_interval_s=0.1
    )


async def _lead(url: str) -> None:
    Timing.of = _timing  # type: ignore[method-assign, assignment]
    client = awa.AsyncClient(url, settings=quick_settings(), listen=False)
    await client.start(roles={"maintenance"})
    await asyncio.sleep(NEVER_S)


if __name__ == "__main__":
    main(_work)
