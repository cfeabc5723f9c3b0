"""Jobs of several tenants, which end without a worker."""

import json

from awa.core.engine.inserting.enqueue import enqueue_many
from tests.fixtures.engine import World, new_job

TENANTS = ("acme", "globex", "initech", "umbrella", "hooli")
ERROR = {"kind": "KeyError", "error": "no tax rate"}


def invoice(n, tenant=None, **args):
    tenant = tenant or TENANTS[n % len(TENANTS)]
    text = json.dumps({"order": n, **args})
    return new_job("send_invoice", text, "billing", tags=[f"tenant:{tenant}"])


async def attempt(conn, jobs, fails, *, release=None, outcome="failed", error=ERROR):
    """Run new jobs in a release. Those fail for which `fails(job)` is true."""
    world = await World.on(conn)
    await conn.execute(
        "UPDATE awa.runtimes SET release = %s WHERE id = %s", [release, world.runtime_id]
    )
    inserted = await enqueue_many(conn, jobs)
    bad = {one.job_id for one, job in zip(inserted, jobs, strict=True) if fails(job)}
    while claimed := await world.claim(1000, "billing"):
        if failing := [one for one in claimed if one.job_id in bad]:
            await world.finish(failing, outcome, error=error, delay_s=3600.0)
        if good := [one for one in claimed if one.job_id not in bad]:
            await world.finish(good)
    return world


def is_of(tenant):
    return lambda job: f"tenant:{tenant}" in job.options["tags"]


async def acme_fails(conn, **options):
    """Of 100 invoices, the 20 of acme fail."""
    return await attempt(conn, [invoice(n) for n in range(100)], is_of("acme"), **options)
