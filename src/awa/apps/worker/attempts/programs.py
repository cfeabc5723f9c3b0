"""Decide at a shutdown whether the supervisor must end the programs that handlers have started.

Nothing says which job has started a program. So all of them end if any attempt that may have left
one can run again, and otherwise none does.
"""

import asyncio
import os
from collections.abc import Iterable
from typing import Final

from awa.apps.worker.attempts.attempt import ENDED, Attempt, WorkerLedger
from awa.core.db import run
from awa.core.db.pool import Pool, connection
from awa.core.errors import AwaError
from awa.core.logs import Log

CHECK_MAX_S: Final = 1.0

log = Log("awa.worker")


def note_retry(attempt: Attempt) -> None:
    """Remember the job of a failed attempt, unless it can't have left a program."""
    if attempt.ledger.page is not None and _has_programs():
        attempt.ledger.retried_ids.append(attempt.row.job_id)


async def settle_programs(ledger: WorkerLedger, stopped: Iterable[Attempt], pool: Pool) -> None:
    """Tell the supervisor if a retry is pending, or a `stopped` attempt hasn't completed."""
    if (page := ledger.page) is None:
        return
    if not all(map(_has_completed, stopped)) or await _has_pending_retries(ledger, pool):
        page.note_unfinished()


def _has_programs() -> bool:
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def _has_completed(attempt: Attempt) -> bool:
    return attempt.state is ENDED and attempt.ending.outcome == "completed"


async def _has_pending_retries(ledger: WorkerLedger, pool: Pool) -> bool:
    if not ledger.retried_ids:
        return False
    params = {"ids": list(ledger.retried_ids)}
    try:
        async with asyncio.timeout(CHECK_MAX_S), connection(pool) as conn:
            return await run.row(conn, "worker/unfinished_job", params) is not None
    except (AwaError, TimeoutError) as problem:
        log.warning("the handlers' programs are ended, because retries may be pending: %r", problem)
        return True
