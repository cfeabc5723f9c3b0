"""Helpers for tests: run jobs without a worker, and check which were inserted.

    await drain(client, "email")                          run all due jobs of a queue
    await run_job(client, send_email.draft(…))            run one handler without a database
    await assert_enqueued(client, send_email, count=1)    check that a job was inserted
    with eager(client): …                                 run jobs when they are enqueued
    async with use_database(client, url): …               point a client at a test database
    await reset(client)                                   empty a database that tests share

The versions for synchronous tests end with `_sync`. For test databases, use `pytest_plugins =
["awa.testing.fixtures"]`.
"""

from awa.testing.blocking import (
    assert_enqueued_sync,
    drain_sync,
    reset_sync,
    run_job_sync,
    use_database_sync,
)
from awa.testing.databases import copy_client, reset, use_database
from awa.testing.draining import DrainedTooMany, drain
from awa.testing.eagerly import eager
from awa.testing.enqueued import assert_enqueued
from awa.testing.running import Following, Ran, run_job

__all__ = [
    "DrainedTooMany",
    "Following",
    "Ran",
    "assert_enqueued",
    "assert_enqueued_sync",
    "copy_client",
    "drain",
    "drain_sync",
    "eager",
    "reset",
    "reset_sync",
    "run_job",
    "run_job_sync",
    "use_database",
    "use_database_sync",
]
