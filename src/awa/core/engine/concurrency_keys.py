"""Concurrency keys: admit waiting jobs, and show how many jobs a key has room for."""

from typing import NamedTuple

from awa.core.db import run
from awa.core.db.run import Connection, Row


class Admitted(NamedTuple):
    """The number of admitted jobs, the last key, and whether there are more keys."""

    jobs: int
    last_key: str | None
    more: bool


async def admit_waiting(conn: Connection, *, after: str | None, max_keys: int) -> Admitted:
    """Admit parked jobs whose concurrency key has a free permit."""
    params = {"after": after, "keys_max": max_keys}
    row = await run.row(conn, "awa.admit_waiting", params)
    assert row is not None
    return Admitted(row["admitted"], row["last_key"], row["more"])


async def concurrency_of(conn: Connection, job_id: int) -> Row | None:
    """Return a job's concurrency key, the key's limit, the number of admitted jobs, and whether
    this job is one of them.
    """
    return await run.row(conn, "engine/concurrency_of", {"id": job_id})
