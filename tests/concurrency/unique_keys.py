"""Insert unique jobs in a race, and check which one holds the key."""

from typing import Any

from awa.core.errors import UniqueConflict
from tests.concurrency.stage import Actor
from tests.fixtures.engine import World

NEVER_WAIT = "SET statement_timeout = '10s'"


async def insert(actor: Actor, **opts: Any) -> int | str:
    """Insert a unique job; return its id, or a text with the job that holds the key."""
    try:
        return await actor.enqueue_unique(**opts)
    except UniqueConflict as conflict:
        return f"job {conflict.job_id} has it"


async def only_holder(actor: World, job: int | None, **opts: Any) -> None:
    """Check that the job holds the key, and that all other keys are consistent."""
    assert await actor.holder(**opts) == job
    await actor.audit()
