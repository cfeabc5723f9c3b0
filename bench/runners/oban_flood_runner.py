"""Oban's workers and its operator in the row `flood`."""

import time
from typing import Any

import flood_mail
import protocol
import uvloop
from oban import Job, Oban, worker
from oban.worker import worker_name
from oban_runner import install, pool_for

RECORDS = protocol.read_request().records


@worker(queue=flood_mail.QUEUE)
class Mail:
    """An e-mail, whose tag is its kind."""

    async def process(self, job: Job) -> None:
        """Send it."""
        await flood_mail.send(RECORDS, job.tags[0])


async def fill(request: protocol.Request) -> dict[str, Any]:
    """Enqueue the newsletter, and the resets behind it."""
    mail = {"queue": flood_mail.QUEUE, "worker": worker_name(Mail), "tenants": flood_mail.TENANTS}
    counts = {flood_mail.NEWSLETTER: request.count, flood_mail.RESET: flood_mail.RESETS}
    async with pool_for(request) as pool, pool.connection() as conn:
        for kind, jobs in counts.items():
            await conn.execute(
                protocol.statement("flood_oban"), mail | {"kind": kind, "jobs": jobs}
            )
        await conn.execute(protocol.statement("analyze"))
    return {}


async def run_worker(request: protocol.Request) -> dict[str, Any]:
    """Run one worker until standard input is closed."""
    queues = {flood_mail.QUEUE: flood_mail.SLOTS}
    async with pool_for(request) as pool, Oban(pool=pool, queues=queues):
        protocol.emit("ready")
        await protocol.until_input_ends()
    return {}


async def cancel(request: protocol.Request) -> dict[str, Any]:
    """Cancel the newsletter. Like a preview, finding its ids precedes the confirmation."""
    async with pool_for(request) as pool:
        async with pool.connection() as conn:
            waiting = await conn.execute(
                protocol.statement("flood_oban_ids"), {"kind": flood_mail.NEWSLETTER}
            )
            ids = [job_id for (job_id,) in await waiting.fetchall()]
        oban = Oban(pool=pool)
        confirmed_at = time.monotonic()
        await oban.cancel_many_jobs(ids)
    return {"confirmed_at": confirmed_at}


if __name__ == "__main__":
    uvloop.install()
    protocol.run({f.__name__: f for f in (install, fill, run_worker, cancel)})
