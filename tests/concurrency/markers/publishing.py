"""Every way to publish a job, each with a secret of its own. A new way joins here."""

import asyncio
import json
from contextlib import suppress

import psycopg
from celery import chain, chord, group

import awa
from awa.bridge import insert_job_sync
from awa.contrib.django.backend import draft
from tests.concurrency.markers import readers
from tests.concurrency.markers.shop import (
    again,
    app,
    deny,
    forward,
    log_in,
    new_token,
    replaced,
    secret,
    wrapped,
)
from tests.contrib import django_site

WAIT_S = 120
IDLE = {"queue": "idle"}

# Each gets its way's secret. Those that return a result run, and the others stay in a queue.
CELERY = {
    "delay": log_in.delay,
    "keywords": lambda pw: log_in.apply_async(kwargs={"password": pw}),
    "map": lambda pw: log_in.map([pw]).apply_async(),
    "starmap": lambda pw: deny.starmap([("bobby-tables", pw)]).apply_async(),
    "chunks": lambda pw: log_in.chunks([(pw,), (pw,)], 1).apply_async(),
    "chunks-in-chain": lambda pw: chain(wrapped.si(), log_in.chunks([(pw,)], 1), app=app).delay(),
    "map-in-chord": lambda pw: chord([log_in.map([pw])], wrapped.s(), app=app).delay(),
    "group": lambda pw: group(log_in.s(pw), log_in.s(pw), app=app).delay(),
    "chain": lambda pw: chain(wrapped.si(), log_in.si(pw), app=app).delay(),
    "chord": lambda pw: chord([wrapped.si()], log_in.si(pw), app=app).delay(),
    "link": lambda pw: wrapped.apply_async(link=log_in.si(pw)),
    "link-error": lambda pw: deny.apply_async(("bobby-tables", pw), link_error=wrapped.si(pw)),
    "retry": lambda pw: again.delay(pw, "celery-retry"),
    "replace": lambda _: replaced.delay("celery-replace"),
    "signature": lambda pw: forward.delay(log_in.s(pw)),
    "decorated": wrapped.delay,
    "send-task": lambda pw: app.send_task("log_in", [pw]),
    "result": lambda _: new_token.delay("celery-result"),
    "mapped-result": lambda _: new_token.map(["celery-mapped-result"]).apply_async(),
    "send-unknown": lambda pw: app.send_task("elsewhere", [pw], **IDLE) and None,
    "headers": lambda pw: wrapped.apply_async(headers={"token": pw}, **IDLE) and None,
}
NATIVE = (
    *("insert", "insert-many", "bridge", "sql", "http", "rerun", "cron", "variadic"),
    *("django", "django-variadic", "follow-up", "on-completed", "on-failed"),
    *("child-result", "named-child", "url", "url-parameter"),
    *("step-in-error", "field-in-error", "signal-in-error", "child-in-error", "copies"),
)
WAYS = {*(f"celery-{way}" for way in CELERY), *NATIVE, "beat", "beat-unknown"}


def declare(client):
    def successor(way):
        return lambda _job: awa.Draft({"pin": secret(way)}, kind="later", **IDLE)

    @client.task(kind="lead", on_completed=successor("on-completed"))
    async def lead(password: str) -> None:
        awa.current_job().follow_up({"pin": secret("follow-up")}, kind="later", **IDLE)

    @client.task(kind="connect", on_failed=successor("on-failed"))
    async def connect(url: str) -> None:
        raise awa.TerminalError(f"{url} and amqp://guest:{secret('setting')}@mq are down")

    @client.task(kind="fetch_token")
    async def fetch_token() -> str:
        return secret("child-result")

    @client.task(kind="ask")
    async def ask() -> str:
        return secret("named-child")

    @client.task(kind="variadic", **IDLE)
    async def variadic(*args: str) -> None: ...

    @client.workflow(kind="sync")
    async def sync() -> list:
        tokens = [await fetch_token.run(), await ask.options(step="otp").run()]
        return [*tokens, await awa.step(str, tokens[0])]

    @client.workflow(kind="expire", max_attempts=1)
    async def expire() -> None:
        values = [
            await awa.step.options(name="token")(secret, "step-in-error"),
            (await awa.step(lambda: {"otp": secret("field-in-error")}))["otp"],
            await awa.receive("pin"),
            await new_key.options(step="other").run(),
        ]
        with suppress(awa.TerminalError):
            await awa.step(_reject, values[0], values[2])
        raise ValueError(f"{values} have expired")

    @client.task(kind="new_api_key")
    async def new_key() -> str:
        return secret("child-in-error")

    @client.task(kind="copy")
    async def copy(job: awa.Job, password: str, other: str) -> str:
        job.update_metadata({"note": password})
        job.set_progress(50, f"trying {password}")
        await job.flush_progress()
        raise awa.TerminalError(f"{other} was refused")


def _reject(*values):
    raise awa.TerminalError(f"{values} were rejected")


async def publish(client, url):
    await asyncio.gather(asyncio.to_thread(_through_celery), _through_awa(client, url))


def _through_celery():
    results = [publish(secret(f"celery-{way}")) for way, publish in CELERY.items()]
    results.append(deny.apply_async(("bobby-tables", secret("pickle")), serializer="pickle"))
    for result in filter(None, results):
        result.get(timeout=WAIT_S, propagate=False)


async def _through_awa(client, url):
    later = {"kind": "later", **IDLE}
    await client.insert({"pin": secret("insert")}, **later)
    await client.insert_many([{"pin": secret("insert-many")}], **later)
    await client.insert({"args": [secret("variadic")]}, kind="variadic", **IDLE)
    with psycopg.connect(url) as conn:
        insert_job_sync(conn, {"pin": secret("bridge")}, **later)
        args = json.dumps({"pin": secret("sql")})
        conn.execute("SELECT awa.enqueue('later', %s, queue => 'idle')", [args])
    async with readers.caller(url, "admin") as (http, _):
        body = {"args": {"pin": secret("http")}, **later}
        (await http.post("/api/jobs", json=body)).raise_for_status()
    await client.insert(_django_call(secret("django"), secret("django-variadic")), **IDLE)
    await client.cancel((await client.trigger_cron_job("nightly")).id)
    address = f"postgres://ada:{secret('url')}@db/shop?token={secret('url-parameter')}"
    jobs = [
        await client.insert({"url": address}, kind="connect", tags=[f"to:{address}"]),
        await client.insert({"password": secret("rerun")}, kind="lead"),
        await client.insert({}, kind="sync"),
        await client.insert(dict.fromkeys(["password", "other"], secret("copies")), kind="copy"),
        await client.insert({}, kind="expire"),
    ]
    await client.signal(jobs[-1], "pin", secret("signal-in-error"))
    for job in jobs:
        await client.wait_job(job, timeout=WAIT_S)
    rerun = await client.submit_batch_operation("rerun", IDLE, {"kind": "lead"})
    assert (await client.wait_batch_operation(rerun["id"], timeout=WAIT_S))["processed"]


def _django_call(password, unnamed):
    django_site.set_up()
    from tests.contrib import django_jobs

    return draft(django_jobs.log_in, "ada", password, unnamed)
