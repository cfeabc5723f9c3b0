"""The file in which handlers, the producer and the operator record what they have seen."""

import json
import os
import time
from pathlib import Path
from typing import Any, NamedTuple


class Entry(NamedTuple):
    """One event. Its times are seconds since 1970, and `worker` is None in the test's process."""

    event: str
    kind: str
    number: int
    key: str
    value: Any
    worker: str | None
    claimed_s: float
    at_s: float


def folder():
    return Path(os.environ["GUARANTEES_FOLDER"])


def record(event, job, number, value=None):
    """Append an entry about a job, with one system call so that processes don't mix their lines."""
    now_s = time.time()
    claimed_s = job.attempted_at.timestamp() if job.attempted_at else now_s
    worker = os.environ.get("GUARANTEES_WORKER")
    entry = Entry(event, job.kind, number, job.idempotency_key, value, worker, claimed_s, now_s)
    with (folder() / "log").open("ab", buffering=0) as file:
        file.write(json.dumps(entry).encode() + b"\n")


def read():
    *lines, _unfinished = (folder() / "log").read_text().split("\n")
    return [Entry(*json.loads(line)) for line in lines]
