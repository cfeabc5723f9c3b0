"""The time that an operator waits for a bulk cancellation, with PostgreSQL's default settings."""

import time

import awa
from bench.figures import in_turns
from bench.lines import Figure, Line, at_most
from bench.peers import AWA, OBAN, BenchError, run, running
from bench.rows.engine import enqueue
from bench.testbed import Testbed

TIMEOUT_S = 600

LINES = (Line("cancel", "cancel", "cancel 100,000 jobs", (at_most(1.25, of="Oban"),)),)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Cancel the jobs of a queue, in turns with Oban, whose single UPDATE records nothing."""
    jobs = testbed.scaled(100_000, 100)
    with testbed.with_defaults() as untuned:
        steps = {
            "awa": lambda: _awa_s(untuned, jobs),
            "peer": lambda: _oban_s(untuned, jobs),
        }
        seen = in_turns(testbed.rounds, steps)
    return {"cancel": Figure.of(seen["awa"], "s", seen["peer"])}


def _oban_s(testbed: Testbed, jobs: int) -> float:
    with testbed.fresh(OBAN) as url:
        seconds = float(run(OBAN, "cancel", url, count=jobs)["seconds"])
    testbed.log(f"Oban cancels {jobs:,} jobs in {seconds:.2f} s")
    return seconds


def _awa_s(testbed: Testbed, jobs: int) -> float:
    """Return the seconds from the submission until the client sees the end."""
    with testbed.fresh(AWA) as url, running(AWA, "maintain", url) as leader:
        with testbed.connect(url) as connection:
            connection.execute("set synchronous_commit = off")
            enqueue(connection, "bench", jobs)
        testbed.settle()
        leader.event("ready")
        with awa.Client(url) as client:
            began = time.monotonic()
            submitted = client.submit_batch_operation("cancel", {}, filter={"kind": "noop"})
            ended = client.wait_batch_operation(submitted["id"], timeout=TIMEOUT_S)
            seconds = time.monotonic() - began
        if ended["processed"] != jobs:
            raise BenchError(f"the cancellation didn't change all jobs: {ended}")
    testbed.log(f"Awa cancels {jobs:,} jobs in {seconds:.2f} s")
    return seconds
