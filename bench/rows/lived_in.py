"""Build a database that has been lived in: single claims in twelve queues, with moves and retries.

Of four jobs, one is moved twice, one is moved once, one is retried and one simply completes. So a
job leaves two rows in lanes and 1.25 claims. `live` does this through the engine, at a few hundred
jobs per second. `build` writes the same rows directly, and a test compares the two.
"""

from typing import Any
from uuid import UUID

import psycopg

from bench.rows.engine import claim, complete, enqueue, register
from bench.statements import statement

QUEUES = 12
WAITING_PER_QUEUE = 50
RUNNING_PER_QUEUE = 2

Session = psycopg.Connection[Any]


def build(session: Session, completed: int) -> UUID:
    """Fill an empty database with completed jobs, then a few running and waiting ones. Returns the
    runtime that has claimed them.
    """
    runtime_id = register(session)
    write(session, completed, runtime_id)
    session.execute(statement("runtime_is_done").encode(), {"id": runtime_id})
    for number in range(QUEUES):
        enqueue(session, f"queue-{number}", RUNNING_PER_QUEUE + WAITING_PER_QUEUE)
        claim(session, f"queue-{number}", RUNNING_PER_QUEUE, runtime_id)
    return runtime_id


def write(session: Session, jobs: int, runtime_id: UUID) -> None:
    """Write the rows that `live` leaves."""
    params = {"jobs": jobs, "queues": QUEUES, "runtime_id": runtime_id}
    with session.transaction():
        session.execute("set local jit = off")
        session.execute(statement("lived_in").encode(), params)


def live(session: Session, jobs: int, runtime_id: UUID) -> None:
    """Enqueue, move, retry and complete jobs one at a time."""
    for n in range(jobs):
        fate, queue = n // QUEUES % 4, f"queue-{n % QUEUES}"
        params = {"kind": f"kind_{n % 5}", "n": n, "queue": queue}
        ((job_id,),) = session.execute(statement("enqueue_kind").encode(), params)
        for moves in range(1, 3 - fate):
            queue = f"queue-{(n + moves) % QUEUES}"
            session.execute(statement("move_one").encode(), {"id": job_id, "queue": queue})
        if fate == 2:
            ((_, lane_id, claim_no, lane_seq, *_),) = claim(session, queue, 1, runtime_id)[0]
            attempt = (runtime_id, lane_id, claim_no, lane_seq)
            session.execute(statement("retry_one").encode(), attempt)
            session.execute("select awa.promote(1)")
        complete(session, claim(session, queue, 1, runtime_id)[0], runtime_id)
