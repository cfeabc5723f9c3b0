"""Ordinary programs, which must give the same results on each release that has their features.

The arguments name the programs, and the output has their results as JSON. The database is in
AWA_DATABASE_URL. Results contain no ids, times or wording, because these may differ.
"""

import asyncio
import inspect
import io
import json
import runpy
import sys
from collections import OrderedDict, defaultdict
from contextlib import redirect_stdout
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import StrEnum
from pathlib import Path
from tempfile import TemporaryDirectory
from uuid import UUID

import pydantic

import awa
from tests.fixtures.waiting import eventually

WAIT_S = 120.0
LATER = datetime(2100, 1, 1, tzinfo=UTC)

client = awa.AsyncClient()
calls = []


class Size(StrEnum):
    SMALL = "small"


class Html(str):
    """Like Django's SafeString."""

    __slots__ = ()


@dataclass
class Invoice:
    number: UUID
    amount: float
    due: date
    size: Size = Size.SMALL
    lines: list[int] = field(default_factory=list)


class Address(pydantic.BaseModel):
    city: str
    floor: int | None = None


@client.task(Invoice)
async def send_invoice(job):
    calls.append(repr(job.args))


@client.task(Address, concurrency_key="city-{city}")
def deliver(job):
    calls.append(repr(job.args))


@client.task(dict, kind="plain")
async def plain(job):
    calls.append(repr(job.args))
    job.args["seen"] = True


@client.task(dict, kind="flaky", on_completed=lambda job: awa.FollowUp({"n": 0}, kind="plain"))
async def flaky(job):
    return awa.RetryAfter(0) if job.attempt == 1 else None


@client.task(dict, kind="broken")
def broken(job):
    raise ValueError("timed out")


async def jobs_of(queue):
    """Describe the jobs of a queue."""
    jobs = sorted(await client.list_jobs(queue=queue, limit=200), key=lambda job: job.id)
    return [
        [job.kind, job.args, job.state, job.priority, job.attempt, job.max_attempts, [*job.tags]]
        for job in jobs
    ]


async def worked_off():
    """Return the calls since the last time, once the worker has nothing to do."""

    async def is_idle():
        jobs = await jobs_of("default")
        have_ended = all(job[2] in ("completed", "failed") for job in jobs)
        # A list lacks the follow-up of a job that completes while it is read.
        return have_ended and jobs == await jobs_of("default")

    await eventually(is_idle)
    made = sorted(calls)
    calls.clear()
    return made


async def tasks():
    await client.insert({}, kind="flaky")
    await client.insert({}, kind="broken", max_attempts=1)
    await client.insert_many([Address(city="Oslo"), Address(city="Oslo", floor=2)])
    return [await worked_off(), await jobs_of("default")]


async def arguments():
    await client.insert(Invoice(UUID(int=7), 2.5, date(2026, 1, 1), lines=[1]))
    for value in (
        Html("<b>"),
        Size.SMALL,
        OrderedDict(a=1),
        defaultdict(list, a=[]),
        (1, 2),
        LATER,
    ):
        await client.insert({"value": value}, kind="plain")
    await client.insert_many([{"value": v} for v in (None, 0.1, 2**63, "é😀", [])], kind="plain")
    return await worked_off()


async def function_tasks():
    @client.task
    def total(
        amounts: list[Decimal], start: Decimal = Decimal(0), *, keep: bool = False
    ) -> Decimal:
        calls.append(repr([amounts, start, keep]))
        return sum(amounts, start)

    @client.task
    async def render(text: str, counts: dict, debounce=None) -> str:
        counts["rendered"] = 1
        calls.append(repr([text, counts, debounce]))
        return Html(text)

    jobs = [
        await total.enqueue([Decimal("1.10"), 2], start=0, keep=True),
        await render.enqueue(Html("<b>"), defaultdict(int), debounce=3),
        await render.enqueue(Size.SMALL, {"a": 1}),
    ]
    return [await worked_off(), [repr((await client.get_job(job.id)).result) for job in jobs]]


async def options():
    where = {"kind": "plain", "queue": "options"}
    unique = {"by_args": ["order"], "on_conflict": "ignore"}
    await client.insert({}, priority=1, max_attempts=3, tags=["a b", "50%"], **where)
    await client.insert({}, run_at=LATER, ordering_key="o", concurrency_key="k", **where)
    for n, conflict in enumerate(("ignore", "ignore", "replace")):
        opts = unique | {"on_conflict": conflict}
        await client.insert({"order": 1, "n": n}, unique_opts=opts, **where)
    job = await client.insert({}, metadata={"release": None, "keep": {"a": [1]}}, **where)
    return [await jobs_of("options"), (await client.get_job(job.id)).metadata]


async def schedules():
    await client.trigger_cron_job("leap day")
    await client.pause_cron_job("weekdays")
    listed = [[s["name"], s["cron_expr"], s["timezone"]] for s in await client.list_cron_jobs()]
    return [sorted(listed), await jobs_of("schedules")]


async def counts_of(operation):
    ended = await client.wait_batch_operation(operation["id"], timeout=WAIT_S)
    return [ended[name] for name in ("state", "total_matched", "processed", "skipped")]


async def operations():
    await client.insert_many([{"n": n} for n in range(3)], kind="plain", queue="idle", tags=["a"])
    await client.insert({"n": 3}, kind="plain", queue="idle", run_at=LATER)
    counts = [await counts_of(await client.set_priority(1, {"queue": "idle", "tag": "a"}))]
    moving = await client.move_queue("other", filter={"queue": "idle"})
    counts += [await counts_of(moving), await jobs_of("other")]
    counts.append(await counts_of(await client.undo_batch_operation(moving["id"])))
    return [counts, await client.drain_queue("idle"), await jobs_of("idle")]


async def rules():
    selections = (
        {"tag": "a"},
        {"args_contains": {"to": {"host": "x"}}},
        {"args_match": '$.mail like_regex "^[a-z]{1,20}@example\\\\.org$" && $.n > 1.5'},
    )
    for selection in selections:
        await client.create_rule("move_queue", {"queue": "ruled"}, selection | {"kind": "plain"})
    await client.create_rule("limit", {"max_running": 1}, {"queue": "default"})
    await client.insert({}, kind="plain", tags=["a"])
    matching = [{"to": {"host": "x"}}, {"mail": "ada@example.org", "n": 2}]
    await client.insert_many([*matching, {"mail": "ada@example.org", "n": 1}], kind="plain")

    async def are_moved():
        return len(await jobs_of("ruled")) == 1 + len(matching)

    await eventually(are_moved)
    return [await worked_off(), await jobs_of("ruled")]


def run_command(*words):
    """Return the last JSON document of a command that has succeeded."""
    sys.argv = ["awa", "--json", *words]
    output = io.TextIOWrapper(io.BytesIO(), "utf-8")
    with redirect_stdout(output):
        try:
            runpy.run_module("awa", run_name="__main__")
        except SystemExit as ended:
            if ended.code:
                raise
    output.seek(0)
    text = output.read()
    return json.loads(text[text.rfind("\n{") + 1 :])


def command_line():
    def found(*words):
        items = run_command("job", "list", "queue:cli", *words)["items"]
        return sorted(json.dumps([job["args"], job["priority"], job["state"]]) for job in items)

    def change(*words):
        return run_command("bulk", *words, "queue:cli", "--yes", "--watch")["processed"]

    for n in range(3):
        given = ["--kind", "plain", "--queue", "cli", "--tag", f"tenant:{n}"]
        run_command("enqueue", *given, "--args", json.dumps({"n": n, "bucket": "old"}))
    searches = ("tag:tenant:1", "tag:tenant:*", "in:n=0,2", 'args:{"n":1}', "age:<1h30m", "plain")
    seen = [found(search) for search in searches]
    seen.append(change("edit-args", "--set", "bucket=new", "--set", "rate=2.5", "--set", "on=true"))
    with TemporaryDirectory() as folder:
        (listed := Path(folder, "list.csv")).write_text("n,name\n0,Ada\n2,Bo\n")
        seen.append(change("cancel", "--values-from", str(listed), "--arg", "n"))
    return [*seen, found()]


def short_forms():
    run_command("enqueue", "--kind", "plain", "--queue", "short")
    shifted = run_command("bulk", "reschedule", "queue:short", "--shift", "1m30", "--yes")
    return shifted["spec"]["shift_seconds"]


def literal_input():
    def count(*words):
        return len(run_command("job", "list", "queue:literal", *words)["items"])

    given = ["--kind", "plain", "--queue", "literal", "--tag", "50%"]
    run_command("enqueue", *given, "--args", json.dumps({"n": 17, "path": "/a/", "code": "002"}))
    counts = list(map(count, ("tag:50%", "in:path=/a/", "in:code=001,002", "in")))
    with TemporaryDirectory() as folder:
        for content in "Number\n17\n18\n", "name:n\nAda:17\n":
            (listed := Path(folder, "list.csv")).write_text(content)
            counts.append(count("--values-from", str(listed), "--arg", "n"))
    return counts


async def main(names):
    client.periodic("leap day", "0 3 29 2 *", dict, {"a": None}, kind="plain", queue="schedules")
    where = {"kind": "plain", "queue": "unused", "timezone": "Europe/Berlin"}
    client.periodic("weekdays", "*/15 9-17 * * MON-FRI", dict, {}, **where)
    async with client:
        await client.migrate()
        await client.start([("default", 2)])
        results = {}
        for name in names:
            program = globals()[name]
            is_async = inspect.iscoroutinefunction(program)
            results[name] = await (program() if is_async else asyncio.to_thread(program))
    json.dump(results, sys.stdout, default=str)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1:]))
