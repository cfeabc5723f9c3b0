"""A claim that finds nothing while a transaction with a million uncommitted jobs is open."""

from bench.figures import median, percentile
from bench.lines import Figure, Line
from bench.peers import AWA
from bench.rows.engine import claim, complete, enqueue, register
from bench.testbed import Testbed

QUEUE = "bench"
POLL_JOBS = 500
POLLS = 1_000

LINES = (
    Line(
        "idle-poll", "idle-poll", "claim in an idle queue with 1 million uncommitted jobs, median"
    ),
    Line("idle-poll-p99", "idle-poll", "the same, 99th percentile of 1,000 claims"),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """The lane was used before, as in production."""
    uncommitted = testbed.scaled(1_000_000, 10_000)
    polls = testbed.scaled(POLLS, 50)
    with (
        testbed.fresh(AWA) as url,
        testbed.connect(url) as producer,
        testbed.connect(url) as worker,
    ):
        runtime_id = register(worker)
        enqueue(producer, QUEUE, POLL_JOBS)
        claimed, _ = claim(worker, QUEUE, POLL_JOBS, runtime_id)
        complete(worker, claimed, runtime_id)
        with producer.transaction(force_rollback=True):
            enqueue(producer, QUEUE, uncommitted)
            times_ms = [claim(worker, QUEUE, POLL_JOBS, runtime_id)[1] * 1000 for _ in range(polls)]
    return {
        "idle-poll": Figure(median(times_ms), "ms", note=f"the first took {times_ms[0]:.1f} ms"),
        "idle-poll-p99": Figure(percentile(times_ms, 0.99), "ms"),
    }
