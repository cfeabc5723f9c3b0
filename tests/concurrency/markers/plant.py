"""Use every feature with marker values. A new feature that stores or copies values joins here.

Each secret names the way by which it came in, so that a failure shows what has leaked.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta

from celery import chain, chord

import awa
from awa.contrib.celery import client_for, database
from tests.concurrency.markers import publishing, shop
from tests.concurrency.markers.shop import secret
from tests.fixtures.waiting import eventually

CUSTOMER = "ada@lovelace.example"
ESCAPES = "\x1b]0;title\x07\x9b2J"
WAIT_S = 120


def args(way):
    return {"customer": CUSTOMER, "note": ESCAPES, "login": {"password": secret(way)}}


@dataclass
class Planted:
    """The ids and names that routes and commands can be asked about."""

    jobs: list = field(default_factory=list)
    operations: list = field(default_factory=list)
    rules: list = field(default_factory=list)
    callbacks: list = field(default_factory=list)
    searches: list = field(default_factory=list)
    names: tuple = ("default", "idle", "nightly", "old", "upload", "known", "unknown")


async def plant(url, settings):
    planted = Planted()
    async with awa.AsyncClient(url, settings=settings) as native:
        enqueue = _declare(native, planted)
        publishing.declare(native)
        client = client_for(shop.app, native)
        await native.set_dlq("default", enabled=True)
        await native.set_dlq("celery", enabled=True)
        breakers = await _watch_values(native, url, settings)
        await client.start([("default", 4), ("celery", 1)])
        try:
            await asyncio.gather(enqueue(), asyncio.to_thread(_publish), _operate(native, planted))
            await publishing.publish(native, url)
            await eventually(lambda: _are_settled(native), invariant=True)
        finally:
            await client.shutdown()
            while database._databases:
                await database._databases.popitem()[1].connector.close()
        await _repeat_secrets(native, planted)
        await _leave_active(native, planted)
        planted.rules += breakers
        planted.jobs = list(
            {(j.kind, j.state): j.id for j in await native.list_jobs(limit=1000)}.values()
        )
    return planted


async def _watch_values(client, url, settings):
    """Create breakers that store values. One is from a program that hides nothing."""
    async with awa.AsyncClient(url, settings=replace(settings, masked_keys="off")) as careless:
        rules = [
            await one.create_rule("breaker", {"per": per, "min_attempts": 1}, {"kind": "refuse"})
            for one, per in ((client, "arg:customer"), (careless, "arg:password"))
        ]
    return [str(rule["id"]) for rule in rules]


async def _are_settled(client):
    """Return whether the workers are done, and the leader has sent its notices."""
    async with client.transaction() as tx:
        row = await tx.fetch_one(
            "SELECT NOT EXISTS (SELECT FROM awa.jobs WHERE queue <> 'idle'"
            "                      AND state IN ('available', 'running'))"
            "   AND (SELECT count(*) FROM awa.rule_values) = 2 AS are_settled"
        )
    return row["are_settled"]


def _declare(client, planted):
    @client.task(kind="provider", concurrency_key="provider-{api_key}", concurrency_limit=1)
    async def provider(customer: str, api_key: str) -> dict:
        awa.current_job().set_progress(50, ESCAPES)
        awa.current_job().update_metadata({"session_token": secret("progress")})
        await awa.current_job().flush_progress()
        raise awa.TerminalError(f"{ESCAPES} the key {api_key!r} of {customer} was refused")

    @client.task(kind="issue")
    async def issue(customer: str, password: str) -> dict:
        return {
            "for": customer,
            "access_token": secret("result"),
            "echo": password,
            "note": ESCAPES,
        }

    @client.task(kind="pay")
    async def pay(customer: str, card: str) -> object:
        token = await awa.current_job().register_callback(timeout_seconds=600)
        planted.callbacks.append(str(token.id))
        return awa.WaitForCallback(token)

    @client.workflow(kind="onboard")
    async def onboard(customer: str, password: str) -> None:
        await issue.run(customer, password)
        await awa.step(lambda: {"otp": secret("step"), "for": customer, "note": ESCAPES})
        with suppress(Exception):
            await awa.step(_refuse, password)
        await awa.receive("confirmed")

    options = {"concurrency_key": secret("schedule-key"), "ordering_key": secret("order")}
    client.periodic("nightly", "0 9 29 2 *", {"password": secret("cron")}, kind="report", **options)

    async def is_waiting():
        return await client.list_jobs(state="waiting_external")

    async def enqueue():
        await provider.enqueue(CUSTOMER, secret("concurrency-key"))
        await pay.enqueue(CUSTOMER, secret("callback-args"))
        workflow = await onboard.enqueue(CUSTOMER, secret("workflow"))
        for name in ("unread", "confirmed"):
            await client.signal(workflow.id, name, args("signal"))
        await client.result(workflow, timeout=WAIT_S)
        rerun = await client.bulk.rerun({"ids": [workflow.id]}, from_step="confirmed")
        (copy,) = await eventually(lambda: client.list_jobs("awaits:confirmed"))
        sent = await client.bulk.signal({"ids": [copy.id]}, name="confirmed", payload=args("bulk"))
        await client.result(copy, timeout=WAIT_S)
        planted.operations += [str(rerun["id"]), str(sent["id"])]
        await eventually(is_waiting)
        await client.complete_external(planted.callbacks[0], args("callback-payload"))

    return enqueue


def _refuse(password):
    raise awa.TerminalError(f"{password} was refused")


def _publish():
    header = [shop.price.s(region, secret("celery-args")) for region in ("eu", "us")]
    last = shop.invoice.s(CUSTOMER, secret("celery-canvas"))
    results = [
        chord(header, last.clone(), app=shop.app).delay(),
        chain(shop.price.s("eu", secret("celery-args")), last.clone(), app=shop.app).delay(),
        shop.refuse.delay(CUSTOMER, secret("celery-error")),
    ]
    shop.refuse.apply_async((CUSTOMER, secret("revoked")), queue="idle").revoke()
    for result in results:
        result.get(timeout=WAIT_S, propagate=False)


async def _operate(client, planted):
    async def done(submitted):
        operation = await client.wait_batch_operation((await submitted)["id"], timeout=WAIT_S)
        assert operation["processed"]
        planted.operations.append(str(operation["id"]))
        return operation

    await client.insert(
        args("old-args"),
        kind="upload",
        queue="idle",
        metadata={
            "cookie": secret("metadata"),
            "_awa_context": {"token": secret("context")},
            "_awa_scope": ["token"],
        },
        unique_opts={"key": secret("unique-key")},
        concurrency_key=secret("removed-key"),
        sequential=True,
    )
    spec = {"set": {"api_key": secret("set")}, "rename": {"login.password": "login.pin"}}
    where = {"args_contains": {"login": {"password": secret("old-args")}}}
    edit = await done(client.submit_batch_operation("edit_args", spec, where, reason=ESCAPES))
    await done(client.undo_batch_operation(edit["id"]))
    await client.insert({"pin": 1}, kind="login", queue="idle", concurrency_key=secret("cleaned"))
    await done(client.submit_batch_operation("edit_args", {"remove": ["pin"]}, {"kind": "login"}))
    job = await client.insert(
        {"pin": 1}, kind="logout", queue="idle", concurrency_key=secret("one")
    )
    await client.edit_job_args(job.id, remove=["pin"])
    await client.insert_many(
        [{"pin": secret("duplicate")}] * 2, kind="old", queue="idle", concurrency_key=secret("lost")
    )
    await done(client.bulk.set_kind({"kind": "old"}, kind="new"))
    await done(client.bulk.set_concurrency({"kind": "new"}, limit=None))
    await done(client.bulk.dedupe({"kind": "new"}, per="arg:pin"))
    for fillers in 0, 2_000:  # a long list is stored under a name, which anybody can use
        urls = [f"https://ada:{secret('listed-url')}@shop/?token={secret('listed')}", "known"]
        await client.insert({"url": "known"}, kind="fetch", queue="idle")
        listed = {"args_in": {"path": "url", "values": [*urls, *map(str, range(fillers))]}}
        tagged = await done(client.bulk.add_tags(listed, tags=[f"of-{fillers}"]))
    planted.searches.append(f"list:url={tagged['filter']['args_in']['list']}")
    listed = {"args_in": {"path": "login.password", "values": [secret("old-args"), secret("list")]}}
    await done(client.submit_batch_operation("set_priority", {"priority": 1}, listed))
    labelled = {
        "context_in": {"path": "token", "values": [secret("context")]},
        "exclude": [{"metadata_in": {"path": "cookie", "values": [secret("excluded")]}}],
    }
    await done(client.submit_batch_operation("set_priority", {"priority": 3}, labelled))


async def _repeat_secrets(client, planted):
    """Add waiting jobs whose tags and other arguments repeat their secrets."""
    key, cookie = secret("repeated"), secret("repeated-metadata")
    await client.insert_many(
        [{"api_key": key, "other": key}] * 2,
        kind="deliver",
        queue="idle",
        metadata={"cookie": cookie},
        tags=[f"account:{key}", f"visit:{cookie}", f"https://shop:{secret('tag-url')}@hooks/"],
    )
    planted.searches.append("kind:deliver -tag:account:hunter-repeated")


async def _leave_active(client, planted):
    """Add what stays in force, and a retired schedule."""
    where = {"queue": "idle", "args_match": f'$.api_key == "{secret("rule")}"'}
    planted.rules.append(str((await client.create_rule("hold", {}, where, reason=ESCAPES))["id"]))
    later = datetime.now(UTC) + timedelta(days=1)
    where = {"queue": "idle", "args_contains": {"token": secret("pending")}}
    pending = await client.submit_batch_operation("cancel", {}, where, not_before=later)
    planted.operations.append(str(pending["id"]))
    await client.pause_queue("idle", reason=ESCAPES)
    async with client.transaction() as tx:
        await tx.execute(
            "SELECT awa.declare_schedule('old', NULL, 'gone', 'v1', '0 9 * * *', NULL, 'UTC',"
            f""" 'coalesce', '{{"customer": "{CUSTOMER}", "pin": "{secret("retired")}"}}',"""
            """ '{"kind": "report"}', NULL)"""
        )
        await tx.execute("UPDATE awa.cron_jobs SET retired_at = now() WHERE name = 'old'")
