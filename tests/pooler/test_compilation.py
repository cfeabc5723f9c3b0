"""Behind PgBouncer, a server with its default settings compiles none of Awa's statements (JIT).

pg_stat_statements counts the compilations, including those inside functions. The commands, routes
and kinds of operation are derived, so a new one joins by itself. `make ci` runs these tests.
"""

import asyncio
import re
import shlex
from collections.abc import Iterator
from contextlib import closing, nullcontext
from datetime import UTC, datetime, timedelta
from itertools import product
from types import SimpleNamespace
from unittest.mock import call
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

import awa
from awa.batch.cli.equivalent_command import command_name
from awa.batch.kinds import KINDS
from awa.bridge.drivers import Psycopg
from awa.bridge.facade import Facade
from awa.contrib.django.clients import DjangoClient
from awa.embedded.temporary import memory_base, temporary_server
from tests.concurrency.markers import readers
from tests.docs.commands import commands
from tests.fixtures.site import SETTINGS
from tests.growth.history import write_history
from tests.pooler.conftest import pooler, skip_unless_required

pytestmark = [pytest.mark.long, pytest.mark.compilation]

SERVER_SETTINGS = {
    # The embedded server's settings would change these defaults.
    "jit": "on",
    "random_page_cost": "4",
    "shared_preload_libraries": "pg_stat_statements",
    "pg_stat_statements.track": "all",
    "pg_stat_statements.max": "20000",
    "fsync": "off",
}
COMPILED = "SELECT left(query, 200) FROM pg_stat_statements WHERE jit_functions > 0"
JOBS_PER_STATE = 3_000
ENDED_JOBS = 200
# The kinds whose examples don't form a valid spec, or don't change these jobs.
SPECS = {
    "dedupe": {"per": "kind"},
    "edit_args": {"set": {"n": -1}},
    "reschedule": {"shift_seconds": 60},
}
# These commands run until they are stopped, or need an application or another server.
PROGRAMS = {
    *("bench", "demo", "dev", "maintenance run", "serve", "worker run", "worker check"),
    *("celery check", "citus setup", "workflow check"),
}
USAGE_ERROR = 2
MOVE = """--op-kind move_queue --filter '{{"queue": "idle"}}' --spec '{{"queue": "slow"}}'"""
# The commands that need more than a job, an operation, a rule, a queue or a schedule.
ARGUMENTS = {
    "enqueue": "--kind send --queue idle",
    "job count": "queue:idle --by kind",
    "job list": "arg:tenant=t3",
    "job cancel": "{job_id}",
    "job set-priority": "{job_id} 1",
    "job move": "{job_id} slow --yes",
    "job reschedule": "{job_id} 2099-01-01T00:00Z --yes",
    "job edit-args": "{job_id} --set n=1",
    "bulk change": "{operation_id} --max-rows-per-second 5",
    "bulk purge": "--before 2000-01-01T00:00Z --yes",
    "batch-ops preview": MOVE,
    "batch-ops submit": MOVE,
    "batch-ops change": "{operation_id} --max-rows-per-second 5",
    "batch-ops purge": "--before 2000-01-01T00:00Z --yes",
    "rule hold": "queue:idle",
    "rule cancel": "queue:idle",
    "rule limit": "queue:idle --max-running 5",
    "rule fair": "queue:idle --per arg:tenant",
    "rule breaker": "queue:idle",
    "rule move": "queue:idle --to slow",
    "rule set-priority": "queue:idle --priority 1",
    "rule change": "{rule_id} --for 2h",
    "cron set": "weekly '0 3 * * 1' --kind send",
    "cron backfill": "{name} --from 2026-01-01",
    "cron pause": "--kind send",
    "cron resume": "--kind send",
    "cron remove": "--kind send",
    "cron change": "--kind send --to-queue slow",
    "workflow signal": "{job_id} go",
    "workflow remove-signal": "{job_id} 1",
}


@pytest.fixture(scope="module")
def installation(pg_binaries) -> Iterator[SimpleNamespace]:
    """A database with history, a backlog and analysed tables, behind PgBouncer."""
    with temporary_server(
        settings=SERVER_SETTINGS, binaries=pg_binaries, base=memory_base()
    ) as server:
        url = server.url("postgres")
        with psycopg.connect(url, autocommit=True) as admin:
            if admin.execute("SELECT pg_jit_available()").fetchone() == (False,):
                skip_unless_required("this PostgreSQL has no LLVM")
            admin.execute("CREATE EXTENSION pg_stat_statements")
            with pooler(url, connections=20) as pooled_url:
                planted = asyncio.run(plant(url))
                # These events of the history lack the details that the timeline shows.
                admin.execute("DELETE FROM awa.events WHERE details = '{}'")
                admin.execute("ANALYZE")
                yield SimpleNamespace(url=pooled_url, direct_url=url, admin=admin, planted=planted)


@pytest.fixture
def url(installation) -> str:
    """The URL of the pooler. The server's counters start at zero."""
    installation.admin.execute("SELECT pg_stat_statements_reset()")
    return installation.url


def compiled(installation) -> list[str]:
    evicted = installation.admin.execute("SELECT dealloc FROM pg_stat_statements_info").fetchone()
    assert evicted == (0,)
    return [query for (query,) in installation.admin.execute(COMPILED)]


def declare_task(client: awa.AsyncClient) -> None:
    @client.task(dict, kind="send")
    async def send(job: awa.Job[dict]) -> int:
        if job.args.get("fails"):
            raise ConnectionError("refused")
        return job.args["n"]


async def insert(client: awa.AsyncClient, count: int, *, fails: bool = False, **options):
    args = [{"n": n, "tenant": f"t{n % 20}", "fails": fails} for n in range(count)]
    return await client.insert_many(args, kind="send", **{"tags": ["acme"], **options})


async def plant(url: str) -> SimpleNamespace:
    """Fill the database, and return what the routes and commands can be asked about."""
    async with awa.AsyncClient(url, settings=SETTINGS) as client:
        await client.migrate()
        await write_history(url, scale=2)
        declare_task(client)
        await client.set_dlq("letters", True)
        await client.set_cron_job("nightly", "0 3 * * *", {}, kind="send")
        ended = [
            (await insert(client, ENDED_JOBS, fails=fails, queue=queue, max_attempts=1))[-1]
            for queue, fails in (("mail", True), ("letters", True), ("mail", False))
        ]
        waiting = await insert(client, JOBS_PER_STATE, queue="idle")
        await insert(client, JOBS_PER_STATE, queue="idle", run_at=tomorrow())
        await client.start([("mail", 50), ("letters", 50)])
        for job in ended:
            await client.wait_job(job, timeout=60)
        cancelled = await client.bulk.wait(await client.bulk.cancel("queue:idle arg:tenant=t7"))
        rule = await client.create_rule("hold", {}, {"kind": "other"})
        await client.shutdown(timeout=60)
    return SimpleNamespace(
        jobs=[ended[0].id, waiting[0].id],
        operations=[str(cancelled["id"])],
        rules=[str(rule["id"])],
        callbacks=[],
        searches=["arg:tenant=t3"],
        names=("mail", "nightly"),
    )


def tomorrow() -> datetime:
    return datetime.now(UTC) + timedelta(days=1)


def test_other_clients_of_the_pooler_are_compiled_and_counted(installation, url):
    """Otherwise the other tests would prove nothing."""
    with closing(psycopg.connect(url)) as conn:
        conn.execute(
            "SELECT CASE WHEN random() > 1 THEN (SELECT sum(n) FROM generate_series(1, 99999999) n) END"
        )
    assert compiled(installation)


@pytest.mark.parametrize("database", ["analysed", "new"])
async def test_failing_jobs_are_not_compiled(installation, url, database):
    if database == "new":
        installation.admin.execute("CREATE DATABASE new")
        url = make_conninfo(url, dbname="new")
    async with awa.AsyncClient(url, settings=SETTINGS, listen=False) as client:
        await client.migrate()
        await client.set_dlq("letters", True)
        declare_task(client)
        await client.start([("mail", 5), ("letters", 5)])
        await insert(client, 1, fails=True, queue="mail", max_attempts=2)  # is retried
        options = [{}, {"unique_opts": {"by_queue": True}}, {"concurrency_key": "tenant"}]
        jobs = [
            await insert(client, 1, fails=fails, queue=queue, max_attempts=1, **more)
            for queue, fails, more in product(("mail", "letters"), (True, False), options)
        ]
        for (job,) in jobs:
            await client.wait_job(job, timeout=60)
        await client.shutdown(timeout=60)
    assert compiled(installation) == []


async def test_routes_are_not_compiled(installation, url, monkeypatch):
    monkeypatch.setattr("awa.toolkit.http.sse.STREAM_MAX_S", 0.01)
    monkeypatch.setattr("awa.toolkit.http.sse.HEARTBEAT_S", 0.5)
    monkeypatch.setattr(readers, "LINKS_MAX_ALIKE", 1)
    texts, _ = await readers.read_routes(url, installation.planted)
    assert len(texts) > 100
    assert compiled(installation) == []


class Framework(Facade):
    """A connection on which Awa only runs single statements, as on Django's."""

    autocommit = False

    def __init__(self, conn: psycopg.AsyncConnection) -> None:
        super().__init__(Psycopg(conn))
        self.pgconn = conn.pgconn


async def test_calls_on_a_frameworks_connection_are_not_compiled(installation, url, monkeypatch):
    """They also leave the settings of its transaction as they were."""
    settings = "SELECT name, setting FROM pg_settings"
    async with awa.AsyncClient(url) as client, await psycopg.AsyncConnection.connect(url) as conn:
        before = await (await conn.execute(settings)).fetchall()
        monkeypatch.setattr(client._connector, "connection", lambda: nullcontext(Framework(conn)))
        job = await client.insert({"n": -2}, kind="send", queue="idle", unique_opts={})
        await insert(client, 100, queue="idle", concurrency_key="tenant")
        yesterday = datetime.now(UTC) - timedelta(days=1)
        changes = {
            "set_job_priority": call(job.id, 1),
            "move_job": call(job.id, "mail"),
            "reschedule_job": call(job.id, tomorrow()),
            "cancel": call(job.id, connection=conn),
            "retry": call(job.id),
            "cancel_by_unique_key": call({"n": -2}, kind="send", unique_opts={}),
            "set_cron_job": call("hourly", "0 * * * *", {}, kind="send", connection=conn),
            "preview_cron_backfill": call("hourly", since=yesterday),
            "backfill_cron_job": call("hourly", since=yesterday),
            "trigger_cron_job": call("hourly"),
            "get_cron_job": call("hourly"),
            "list_cron_jobs": call(),
            "cron_jobs_page": call(),
            "pause_cron_job": call("hourly"),
            "resume_cron_job": call("hourly"),
            "pause_cron_jobs": call(kind="send"),
            "resume_cron_jobs": call(kind="send"),
            "change_cron_jobs": call(kind="send", to_queue="slow"),
            "remove_cron_job": call("hourly", connection=conn),
            "remove_cron_jobs": call(kind="send"),
        }
        reads = {"get_job": call(job.id), "list_jobs": call(queue="idle")}  # Django rolls them back
        in_views = {name.removesuffix("_sync") for name in vars(DjangoClient) if "_sync" in name}
        assert in_views - {"signal"} == {*changes, *reads}
        for name, (_, args, options) in changes.items():
            await getattr(client, name)(*args, **options)
            assert await (await conn.execute(settings)).fetchall() == before, name
        for name, (_, args, options) in reads.items():
            await getattr(client, name)(*args, **options)
        await conn.rollback()
    assert compiled(installation) == []


def test_commands_are_not_compiled(installation, url, bare):
    """A command may refuse its subject, but not its arguments."""
    planted = installation.planted
    subjects = {
        "operation_id": planted.operations[0],
        "rule_id": planted.rules[0],
        "job_id": str(planted.jobs[-1]),
        "callback_id": str(uuid4()),
        **dict.fromkeys(("queue", "release"), "idle"),
        "name": "nightly",
    }
    refused = {}
    for path, command in commands():
        name = path.removeprefix("awa ")
        if name in PROGRAMS:
            continue
        needed = [subjects.get(one.name, "") for one in command.params if one.required]
        words = [*name.split(), *needed]
        if name in ARGUMENTS:
            words = [*name.split(), *shlex.split(ARGUMENTS[name].format(**subjects))]
        elif name.removeprefix("bulk ") in map(command_name, KINDS):
            words = shlex.split(re.search(r"\nExamples?\n *awa (.*)", bare(*words, "-h").out)[1])
        if name != "migrate" and any("--preview" in one.opts for one in command.params):
            words.append("--preview")
        if (
            ran := bare("--database-url", url, *words)
        ).code == USAGE_ERROR and "confirm" not in ran.err:
            refused[name] = ran.err
    assert refused == {}, "add their arguments to ARGUMENTS"
    assert compiled(installation) == []


async def test_each_kind_of_operation_and_its_undo_are_not_compiled(installation, url):
    async with awa.AsyncClient(
        url, settings=SETTINGS, listen_url=installation.direct_url
    ) as client:
        await client.start([], roles={"maintenance"})
        for number, (name, kind) in enumerate(KINDS.items()):
            spec = SPECS.get(name, kind.example())
            where = {"kind": "send", "args_contains": {"tenant": f"t{number % 20}"}}
            await client.preview_batch_operation(name, spec, filter=where)
            submitted = await client.submit_batch_operation(name, spec, filter=where)
            done = await client.wait_batch_operation(submitted["id"], timeout=60)
            assert (name, done["state"]) == (name, "completed")
            if kind.undoable and done["processed"]:
                await client.bulk.undo(done["id"], preview=True)
                await client.bulk.wait(await client.bulk.undo(done["id"]))
        await client.shutdown(timeout=60)
    assert compiled(installation) == []
