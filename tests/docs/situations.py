"""The situations that guides start from. A page names them in `<!-- run: given schema, flood -->`.

Each function gets a client of the page's database, and the words that follow its name. For the
output to be the same in every run, a page waits for its workers before it shows their results.
"""

import os
from datetime import UTC, datetime, timedelta
from typing import Any

import awa
from awa.core import context
from awa.core.db import run
from awa.cron import service as cron
from awa.cron.ticks import latest_tick
from awa.testing import drain
from tests.fixtures import deploys
from tests.fixtures.engine import World
from tests.fixtures.waiting import eventually
from tests.rules import kit


def _of_tenant(tenant: str) -> dict[str, Any]:
    """Return the metadata that a hook with this scope adds. A real hook would outlive the page."""
    return {context.KEY: {"tenant": tenant}, context.SCOPE_KEY: ["tenant"]}


async def schema(client: awa.AsyncClient) -> None:
    """Create the schema."""
    await client.migrate()


async def leader(client: awa.AsyncClient) -> None:
    """Run maintenance until the page ends."""
    await client.start(roles={"maintenance"})


async def worker(client: awa.AsyncClient, queue: str) -> None:
    """Run maintenance, and the tasks of earlier situations, until the page ends."""
    await client.start([queue])


async def jobs(client: awa.AsyncClient, number: str, state: str) -> None:
    """Wait until exactly so many jobs are in a state."""

    async def reached() -> bool:
        async with client.transaction() as tx:
            row = await tx.fetch_one("SELECT count(*) FROM awa.jobs WHERE state::text = $1", state)
        return row == {"count": int(number)}

    await eventually(reached)


async def held(client: awa.AsyncClient, number: str) -> None:
    """Wait until the rules hold exactly so many jobs."""

    async def reached() -> bool:
        return sum(rule["held"] for rule in await client.list_rules()) == int(number)

    await eventually(reached)


async def finished(client: awa.AsyncClient) -> None:
    """Wait until the latest operation has ended."""
    (operation,) = await client.list_batch_operations(limit=1)
    await client.wait_batch_operation(operation["id"])


async def newsletter(client: awa.AsyncClient) -> None:
    """A newsletter stands in front of the password resets."""
    letters = [{"to": f"reader{n}@example.org"} for n in range(2_000)]
    await client.insert_many(letters, kind="send_newsletter", queue="mail")
    resets = [{"user": n} for n in range(12)]
    await client.insert_many(resets, kind="reset_password", queue="mail")


async def mail_settings(client: awa.AsyncClient) -> None:
    """The queue mail has a rate limit, and keeps dead letters. Some newsletters are due later."""
    await client.set_queue_limits("mail", rate_limit=100, rate_period_seconds=60)
    await client.set_dlq("mail", True)
    for days, number in ((7, 30), (90, 15)):
        letters = [{"to": f"new{n}@example.org"} for n in range(number)]
        later = datetime.now(UTC) + timedelta(days=days)
        await client.insert_many(letters, kind="send_newsletter", queue="mail", run_at=later)


async def all_queues_worker(client: awa.AsyncClient) -> None:
    """The record of a worker that serves all queues. It runs no job, so the counts stay the same."""
    async with client.transaction() as tx:
        await tx.execute(
            "INSERT INTO awa.runtimes"
            " (id, host, pid, version, roles, queues, kinds, all_queues_slots, heartbeat_at)"
            " VALUES (gen_random_uuid(), 'worker-1', 1, '', '{worker}', '{\"mail\": 10}',"
            " '{reset_password,send_newsletter}', 10, now() + interval '1 hour')"
        )


async def procrastinate(client: awa.AsyncClient) -> None:
    """Create the columns of Procrastinate's table that the guide uses, with three jobs."""
    async with client.transaction() as tx:
        await tx.execute(
            "CREATE TABLE procrastinate_jobs AS SELECT id, 'jobs.send_email' AS task_name, status,"
            " jsonb_build_object('to', 'ada@example.org') AS args, scheduled_at, lock,"
            " 0 AS priority"
            " FROM (VALUES (1, 'succeeded', NULL::timestamptz, NULL), (2, 'todo', NULL, 'ada'),"
            " (3, 'todo', '2099-01-01Z', NULL)) j(id, status, scheduled_at, lock)"
        )


async def invoices(client: awa.AsyncClient) -> None:
    """Invoices of two tenants are waiting."""
    for tenant, orders in (("acme", range(1001, 1241)), ("globex", range(2001, 2061))):
        calls = [{"order": order, "customer": f"c{order}@example.org"} for order in orders]
        options: Any = {"kind": "send_invoice", "queue": "billing", "tags": [f"tenant:{tenant}"]}
        await client.insert_many(calls, **options)


async def uploads(client: awa.AsyncClient) -> None:
    """Three uploads have completed, and twelve have failed because of a misspelt bucket."""

    @client.task(queue="files", max_attempts=1)
    async def upload(customer: int, bucket: str) -> None:
        if bucket != "reports":
            raise LookupError(f"no bucket named {bucket!r}")

    await upload.enqueue_many(
        upload.options(metadata=_of_tenant("acme" if customer == 17 else "globex")).draft(
            customer, "reports" if customer < 18 else "reprots"
        )
        for customer in range(15, 30)
    )
    await drain(client)


async def dead_letters(client: awa.AsyncClient) -> None:
    """Eight e-mails have become dead letters."""

    @client.task(queue="email", max_attempts=1)
    async def send_email(to: str) -> None:
        raise ConnectionError("the mail server refused the connection")

    await send_email.enqueue_many(send_email.draft(f"reader{n}@example.org") for n in range(8))
    await drain(client)


async def refused_email(client: awa.AsyncClient) -> None:
    """The first attempt to send an e-mail has failed."""

    @client.task(queue="email")
    async def send_email(to: str) -> None:
        raise ConnectionError("the mail server refused the connection")

    job = await send_email.enqueue("ada@example.org")
    await drain(client, now=job.run_at)  # the retry isn't due then, however long this takes


async def restore(client: awa.AsyncClient) -> None:
    """The data has come from another cluster."""
    async with client.connection() as conn:
        await conn.execute("UPDATE awa.ring SET system_identifier = 1")


async def order(client: awa.AsyncClient) -> None:
    """A workflow has charged for an order, and waits for its children in a queue without worker."""

    @client.task
    async def charge(order: int) -> str:
        return f"payment-{order}"

    @client.task(queue="warehouse")
    async def pack(item: str) -> str:
        return f"label-{item}"

    @client.workflow
    async def fulfil(order: int) -> list[str]:
        await charge.run(order)
        labels = await awa.gather(pack.run(item) for item in ("book", "lamp", "desk"))
        await awa.receive("approved")
        return labels

    await fulfil.enqueue(7)
    await drain(client, "default")


async def wrong_invoices(_: awa.AsyncClient) -> None:
    """Release 1.5.0 has completed five orders. Two more wait for approval, and one hasn't begun."""
    url, settings = os.environ["AWA_DATABASE_URL"], awa.Settings(release="1.5.0")
    async with awa.AsyncClient(url, settings=settings) as client:

        async def work(order: int) -> None: ...

        @client.workflow(kind="order", queue="orders")
        async def order(number: int) -> None:
            await awa.step.options(name="charge")(work, number)
            await awa.receive("approved")
            for name in ("ship", "invoice"):
                await awa.step.options(name=name)(work, number)

        await order.enqueue_many(order.draft(number) for number in (1, 2))
        await drain(client, "orders")
        await order.options(run_at=datetime.now(UTC) + timedelta(days=1)).enqueue(3)
        jobs = await order.enqueue_many(order.draft(number) for number in range(4, 9))
        for job in jobs:
            await client.signal(job, "approved")
        await client.start(["orders"], roles={"worker"})
        for job in jobs:
            await client.wait_job(job, timeout=120)


async def night_shift(client: awa.AsyncClient) -> None:
    """Somebody has paused and resumed a queue."""
    await client.pause_queue("email", reason="the provider is down")
    await client.resume_queue("email", reason="it is back")


async def paused_export(client: awa.AsyncClient) -> None:
    """A daily export has run once and failed once, and was then paused for three days."""

    outcomes = [None, awa.TerminalError("the warehouse is down")]

    @client.task(queue="exports")
    async def export(to: str) -> None:
        if error := outcomes.pop(0):
            raise error

    # A tick while the page runs would be one more missed tick.
    now = datetime.now(UTC)
    daily = "0 18 * * *" if now.hour in (5, 6) else "0 6 * * *"
    client.periodic("daily-export", daily, export.draft("ada@example.org"))
    last = latest_tick(daily, "UTC", now)
    first, second, paused = (last - timedelta(days) for days in (4, 3, 2.5))
    # In one transaction, so that the page's leader never sees the schedule unpaused.
    async with client.connection() as conn, conn.transaction():
        await cron.declare(conn, "shop", client.schedules.values())
        await conn.execute(
            "UPDATE awa.cron_jobs SET created_at = %s, next_fire_at = %s WHERE name = %s",
            [first, first, "daily-export"],
        )
        for tick in first, second:
            await cron.fire_due(conn, tick)
        await conn.execute(
            "UPDATE awa.cron_jobs SET paused_at = %s, paused_by = 'olga' WHERE name = %s",
            [paused, "daily-export"],
        )
    await drain(client, "exports")


async def awaiting(client: awa.AsyncClient, signal: str) -> None:
    """Wait until the first job is a workflow that waits for a signal."""

    async def reached() -> bool:
        if (await client.get_job(1)).state != "scheduled":
            return False
        wait = (await client.get_workflow(1))["waits_for"]
        return wait is not None and signal in wait["signals"]

    await eventually(reached)


async def failing_tenant(client: awa.AsyncClient) -> None:
    """Most invoices of a small tenant fail, and a few of the others."""

    @client.task(queue="billing", max_attempts=1)
    async def send_invoice(order: int) -> None:
        if (order % 10 == 0 and order % 100 != 0) or order % 97 == 0:
            raise LookupError(f"no tax rate for order {order}")

    tenants = ["acme", *["globex"] * 6, "initech", "initech", "umbrella"]
    await send_invoice.enqueue_many(
        send_invoice.options(tags=[f"tenant:{tenants[n % 10]}"]).draft(n) for n in range(1, 401)
    )
    await drain(client)


async def documents(client: awa.AsyncClient) -> None:
    """Acme has three more documents. The scanner never finishes the last one."""
    async with client.transaction() as tx:
        await tx.execute(
            "INSERT INTO documents (tenant, url)"
            " SELECT 'acme', 's3://files/' || unnest('{storm.pdf,harbour.pdf,endless.pdf}'::text[])"
        )


async def reindexed(client: awa.AsyncClient, percent: str) -> None:
    """Wait until the re-index has this percentage."""

    async def reached() -> bool:
        (job,) = await client.list_jobs(kind="reindex")
        return job.progress is not None and job.progress["percent"] == float(percent)

    await eventually(reached)


async def invalid_email(client: awa.AsyncClient) -> None:
    """The first job is an email to an invalid address."""
    await client.insert({"to": "ada"}, kind="send_email", queue="email")


async def exports(client: awa.AsyncClient) -> None:
    """Exports wait behind a concurrency key that lets one run at a time."""
    calls = [{"report": n} for n in range(400)]
    await client.insert_many(calls, kind="export", queue="reports", concurrency_key="warehouse")


async def releases(client: awa.AsyncClient) -> None:
    """Two releases have sent invoices in turns."""
    async with client.connection() as conn:
        await deploys.two_releases(conn)


async def last_week(client: awa.AsyncClient) -> None:
    """Three e-mails with `keep` were sent a week ago."""
    async with client.connection() as conn:
        await deploys.mails_of_last_week(client, await World.on(conn))


async def fleet(client: awa.AsyncClient) -> None:
    """Invoices are waiting in both databases of a fleet."""
    urls = {name: os.environ[f"{name.upper()}_DATABASE_URL"] for name in ("eu", "us")}
    async with awa.Fleet(urls) as databases:
        await databases.migrate()
        for name in urls:
            await invoices(databases[name])


# The following situations take the steps of the leader and the workers themselves, so that nothing
# changes while a page's command runs.


async def outage(client: awa.AsyncClient) -> None:
    """Twenty charges have failed and opened the breaker, which holds the next 80."""
    async with client.connection() as conn:
        world = await World.on(conn)
        await world.enqueue(20, kind="charge")
        error = {"kind": "ConnectionError", "error": "the provider is down"}
        await world.finish(await kit.take(world), "retried", error=error, delay_s=3600.0)
        await kit.serve(world)
        await world.enqueue(80, kind="charge")
        await kit.take(world)


async def recovery(client: awa.AsyncClient) -> None:
    """Five minutes later, jobs succeed until the breaker has closed."""
    async with client.connection() as conn:
        world = await World.on(conn)
        await kit.later(world, 300)

        async def closed() -> bool:
            await world.finish(await kit.take(world))
            await kit.later(world, 1)
            return not await kit.states(world)

        await eventually(closed)


async def flood(client: awa.AsyncClient) -> None:
    """One tenant's import stands in front of the jobs of two others."""
    for tenant, number in (("acme", 488), ("globex", 8), ("initech", 4)):
        calls = [{"contact": n} for n in range(number)]
        labels: Any = {"tags": [f"tenant:{tenant}"], "metadata": _of_tenant(tenant)}
        await client.insert_many(calls, kind="sync", queue="sync", **labels)


async def flood_noticed(client: awa.AsyncClient) -> None:
    """The leader has seen the backlog after it has waited for two seconds."""
    async with client.connection() as conn:
        await kit.later(await World.on(conn), 2)


async def culprit(client: awa.AsyncClient) -> None:
    """A job has killed four workers, the last one while it ran alone."""
    await client.insert({"image": "scan-17.tiff"}, kind="convert")
    async with client.connection() as conn:
        for is_alone in (False, False, False, True):
            world = await World.on(conn)
            await world.promote(await world.now(later_s=60))
            (job,) = await world.claim()
            suspects = {
                "id": world.runtime_id,
                "suspects": [job.lane_seq],
                "watched": job.lane_seq if is_alone else None,
                "runs_alone": is_alone,
                "cleared": [],
                "on_trial": False,
            }
            await run.count(conn, "working/note_suspects", suspects)
            await world.rescue(stale_after_s=-1.0)
