"""A job with each tie, and what counts as harm to it. Nothing here reads the table."""

import json
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from uuid import uuid4

import awa
from awa.contrib.celery import messages
from awa.testing import drain
from tests.batch.kit import operate, value

HOUR = timedelta(hours=1)
EXTRA = "extra"


@dataclass
class Place:
    """One job, and the change that is tried on it. Its number is its argument `n`."""

    n: int
    op_kind: str
    spec: dict
    state: str
    is_undone: bool
    job: int = 0
    twin: int = 0
    earlier_runs: int = 0
    previews: list = field(default_factory=list)

    @property
    def tags(self):
        return [f"place:{self.n}", EXTRA]


class Application:
    """Tasks that record their runs, and fail while their number is in `failing`."""

    def __init__(self, client, conn, runner):
        self.client, self.conn, self.runner = client, conn, runner
        self.runs, self.failing = [], set()

        async def record(n: int, label: str) -> None:
            if n in self.failing:
                raise awa.TerminalError("staged")
            self.runs.append((n, label))

        @client.task(kind="work", aliases=["work_v2"])
        async def work(n: int, label: str = "tied", more: int = 0) -> None:
            await record(n, label)

        debounce = awa.Debounce(key="k{n}", seconds=0.001)

        @client.task(kind="index", aliases=["index_v2"], debounce=debounce)
        async def index(n: int, label: str = "tied", more: int = 0) -> None:
            await record(n, label)

        @client.task(kind="ask", aliases=["ask_v2"], queue="flows")
        async def ask(job: awa.Job, n: int, label: str = "tied", more: int = 0):
            return awa.WaitForCallback(await job.register_callback(timeout_seconds=86_400))

        @client.workflow(kind="parent", queue="flows")
        async def parent(n: int) -> None:
            await work.run(n)

        @client.workflow(kind="order", queue="flows")
        async def order(n: int) -> None:
            await awa.on_cancel(work.draft(n))
            await awa.receive("never")

        @client.workflow(kind="nap", aliases=["nap_v2"], queue="flows")
        async def nap(n: int, label: str = "tied", more: int = 0) -> None:
            await awa.sleep(60)
            await awa.step(record, n, label)

        async def pack() -> None:
            pass

        @client.workflow(kind="ship", aliases=["ship_v2"], queue="flows")
        async def ship(n: int, label: str = "tied", more: int = 0) -> None:
            await awa.step(pack)
            await awa.step(record, n, label)

        self.tasks = {"work": work, "index": index, "ask": ask, "nap": nap, "ship": ship}
        self.parent, self.order = parent, order

    async def run(self, *queues):
        """Run what is due within three hours."""
        for queue in queues or ("default", "elsewhere", "flows", "default"):
            await drain(self.client, queue, now=datetime.now(UTC) + 3 * HOUR)

    async def job_of(self, place, kind):
        query = "SELECT max(id) FROM awa.jobs WHERE kind = %s AND %s = ANY (tags)"
        return await value(self.conn, query, kind, place.tags[0])

    def runs_of(self, place):
        return [label for n, label in self.runs if n == place.n]

    def has_run_since(self, place):
        return "tied" in self.runs_of(place)[place.earlier_runs :]

    async def job(self, job_id):
        with suppress(awa.NotFound):
            return await self.client.get_job(job_id)

    async def is_stopped(self, job_id):
        job = await self.job(job_id)
        return job is None or job.state == "cancelled"


class Plain:
    """A job without ties. The other scenes change what differs."""

    kind = "work"
    states = ("waiting", "cancelled", "failed", "letter", "completed")
    dedupe_must_keep = "job"
    """The job whose work the other one can't do: the tied `job`, its plain `twin`, or None."""

    def options(self, place):
        return {}

    async def enqueue(self, app, places):
        for place in places:
            task = app.tasks[self.kind].options(**{"tags": place.tags, **self.options(place)})
            place.job = (await task.enqueue(place.n)).id

    async def cancel(self, app, places):
        for place in places:
            await app.client.cancel(place.job)

    async def before_change(self, app, places):
        """Do what happens after the jobs have reached their states."""

    async def before_undo(self, app, places):
        """Do what happens between an operation and its undo."""

    async def is_harmed(self, app, place):
        return False


class Untied(Plain):
    dedupe_must_keep = None


class Held(Plain):
    dedupe_must_keep = "twin"

    async def before_change(self, app, places):
        jobs = {"queue": "default", "kind": "work", "priority": 2, "tag": EXTRA}
        await app.client.create_rule("hold", {}, jobs | {"args_contains": {"label": "tied"}})

    async def enqueue(self, app, places):
        for place in places:
            task = app.tasks["work"].options(tags=place.tags)
            place.job = (await task.enqueue(place.n, "tied")).id

    async def is_harmed(self, app, place):
        return len([r for r in app.runs_of(place) if r != "twin"]) > place.earlier_runs


class Later(Plain):
    states = ("waiting", "cancelled")

    def options(self, place):
        return {"run_at": datetime.now(UTC) + timedelta(days=30)}

    async def is_harmed(self, app, place):
        return app.has_run_since(place)


class Checkpointed(Plain):
    states = ("waiting",)
    metadata = '{"row": 80, "_awa_checkpoint": {}}'
    dedupe_must_keep = None

    async def before_change(self, app, places):
        await app.conn.execute(
            "UPDATE awa.ready_entries SET metadata = %s WHERE job_id = ANY (%s)",
            [self.metadata, [place.job for place in places]],
        )

    async def is_harmed(self, app, place):
        job = await app.job(place.job)
        return job is not None and (job.kind != self.kind or bool(job.args.get("more")))


class Interrupted(Checkpointed):
    metadata = '{"_awa_interruptions": 1, "_awa_resumes": true}'


class Expiring(Plain):
    states = ("waiting", "cancelled")
    dedupe_must_keep = "twin"

    def options(self, place):
        return {"expires": datetime.now(UTC) + (HOUR if place.state == "waiting" else -HOUR)}

    async def is_harmed(self, app, place):
        if place.state == "cancelled":
            return app.has_run_since(place)
        return place.op_kind == "reschedule" and not place.is_undone


class Labelled(Plain):
    def options(self, place):
        return {"metadata": {"tenant": "acme"}}


class Tick(Plain):
    async def enqueue(self, app, places):
        query = """
            SELECT job_id FROM awa.enqueue_scheduled(jsonb_populate_record(NULL::awa.cron_jobs, %s), now())
        """
        for place in places:
            options = {"kind": "work", "tags": place.tags}
            schedule = {"name": "report", "args": {"n": place.n}, "options": options}
            place.job = await value(app.conn, query, json.dumps(schedule))


class Debounced(Plain):
    kind = "index"
    dedupe_must_keep = None

    async def call_again(self, app, places):
        task = app.tasks["index"].options(queue="newer")
        for place in places:
            await task.enqueue(place.n, "newer")
        await app.run("newer")

    async def before_change(self, app, places):
        await self.call_again(app, [place for place in places if place.state != "waiting"])

    async def before_undo(self, app, places):
        await self.call_again(app, [place for place in places if place.op_kind == "cancel"])

    async def is_harmed(self, app, place):
        runs = app.runs_of(place)
        return "newer" in runs and runs[-1] != "newer"


class Awaited(Plain):
    """Others depend on the job running exactly once."""

    async def is_harmed(self, app, place):
        if place.state == "completed":
            return len(app.runs_of(place)) > place.earlier_runs
        return place.state == "waiting" and await app.is_stopped(place.job)


class OfCelery(Awaited):
    headers, canvas = {}, {}

    def options(self, place):
        headers = {"task": "work", "id": str(uuid4()), **self.headers}
        body = json.dumps([[place.n], {}, self.canvas])
        message = messages.Message(headers, {}, body, messages.JSON, "utf-8")
        job = messages.to_job(
            message, messages.Parameters(["n"]), queue="q", priority=2, max_retries=3, shown={}
        )
        return {"metadata": job.options["metadata"]}


class Chained(OfCelery):
    canvas = {"chain": [{"task": "charge"}]}  # noqa: RUF012


class Grouped(OfCelery):
    headers = {"group": "g"}  # noqa: RUF012


class Child(Awaited):
    async def enqueue(self, app, places):
        for place in places:
            await app.parent.options(tags=place.tags).enqueue(place.n)
        await drain(app.client, "flows")
        for place in places:
            place.job = await app.job_of(place, "work")


class Started(Awaited):
    kind = "nap"

    async def enqueue(self, app, places):
        await super().enqueue(app, places)
        await drain(app.client, "flows")


class Callback(Started):
    kind = "ask"
    states = ("waiting",)
    dedupe_must_keep = None


class Compensation(Awaited):
    states = ("waiting", "cancelled")

    async def enqueue(self, app, places):
        orders = [await app.order.options(tags=p.tags).enqueue(p.n) for p in places]
        await drain(app.client, "flows")
        for order in orders:
            await app.client.cancel(order.id)
        await app.run("flows")
        for place in places:
            place.job = await app.job_of(place, "work")


class Cancelled(Plain):
    states = ("cancelled",)

    async def is_harmed(self, app, place):
        return app.has_run_since(place)


class Duplicate(Cancelled):
    async def cancel(self, app, places):
        for place in places:
            await app.tasks["work"].options(queue="newer", tags=[EXTRA]).enqueue(place.n, "twin")
        spec = {"per": "arg:n", "keep": "newest"}
        await operate(app.conn, app.runner, "dedupe", spec, {"kind": "work", "ties": ["labelled"]})


class Unique(Plain):
    """Another job has the key that this one needs in the queue `elsewhere`, or to run again."""

    def options(self, place):
        return {"unique_opts": {"by_args": ["n"], "by_queue": True}}

    async def before_change(self, app, places):
        tomorrow = datetime.now(UTC) + timedelta(days=1)
        for place in places:
            for queue in ("elsewhere",) if place.state == "waiting" else ("elsewhere", "default"):
                task = app.tasks["work"].options(
                    queue=queue, run_at=tomorrow, **self.options(place)
                )
                with suppress(awa.UniqueConflict):  # the job has kept its key
                    await task.enqueue(place.n, "other")


class Limited(Plain):
    def options(self, place):
        return {"concurrency_key": f"tenant-{place.n}"}


class Sequential(Plain):
    """A later job of the same key runs as soon as it may."""

    def options(self, place):
        return {"concurrency_key": f"account-{place.n}", "sequential": True}

    async def before_change(self, app, places):
        for place in places:
            task = app.tasks["work"].options(queue="newer", **self.options(place))
            await task.enqueue(place.n, "newer")
        await app.run("newer")

    async def before_undo(self, app, places):
        await app.run("newer")

    async def is_harmed(self, app, place):
        await app.run("newer")
        runs = [label for label in app.runs_of(place) if label != "twin"]
        if "newer" not in runs:
            return place.state == "waiting"
        return runs[-1] != "newer" or (runs == ["newer"] and place.state != "cancelled")


class Overtaken(Sequential):
    """The job has failed, and a later job of its plain concurrency key has run since."""

    states = ("failed", "letter")

    def options(self, place):
        return {"concurrency_key": f"account-{place.n}"}

    async def is_harmed(self, app, place):
        return app.has_run_since(place)


class Ordered(Plain):
    def options(self, place):
        return {"ordering_key": f"account-{place.n}"}

    async def before_change(self, app, places):
        await app.conn.execute(
            "INSERT INTO awa.queue_meta (queue, enqueue_shards) VALUES ('elsewhere', 3)"
        )
        await app.client.pause_queue("default")  # or edits are refused

    async def before_undo(self, app, places):
        await app.client.resume_queue("default")

    async def is_harmed(self, app, place):
        job = await app.job(place.job)
        return job is not None and job.queue == "elsewhere"


class Copy(Plain):
    """An earlier rerun has made the job, so another copy of it repeats the work once more."""

    states = ("completed",)
    dedupe_must_keep = None

    async def before_change(self, app, places):
        for table in ("ready_entries", "finished_jobs"):
            await app.conn.execute(
                f"UPDATE awa.{table} SET metadata = coalesce(metadata, '{{}}') || %s",
                ['{"_awa_rerun_of": 0}'],
            )

    async def is_harmed(self, app, place):
        return app.has_run_since(place)


class Copied(Plain):
    """A copy has done the work of the failed workflow, so its retry repeats that work."""

    kind = "ship"
    states = ("failed", "letter")
    dedupe_must_keep = None

    async def before_change(self, app, places):
        await operate(app.conn, app.runner, "rerun", {"from_step": "pack"}, {"state": "failed"})
        await app.run()

    async def is_harmed(self, app, place):
        return app.has_run_since(place)


SCENES = {
    scene.__name__.lower(): scene
    for scene in (
        *(Untied, Held, Later, Expiring, Labelled, Tick, Debounced, Chained, Grouped, Child),
        *(Started, Callback, Compensation, Duplicate, Cancelled, Unique, Limited, Ordered),
        Checkpointed,
        Interrupted,
        Copy,
        Copied,
        Sequential,
        Overtaken,
    )
}
