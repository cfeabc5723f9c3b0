"""The bulk examples of the README and the guide are harmless beside live workers.

The queue has a limit, future jobs, and jobs that fail and retry quickly until the operation has
ended. What the handlers record afterwards is compared with the preview and the final report.
"""

import ast
import asyncio
import re
import shlex
from datetime import UTC, datetime, timedelta

import pytest

from awa import AsyncClient, Job, RetryAfter, TerminalError
from awa.batch.preview import preview as previews
from awa.batch.submit import undo as undos
from tests.batch.kit import rows, value
from tests.conventions.walk import ROOT
from tests.docs.pages import blocks, text_of
from tests.fixtures.waiting import eventually

pytestmark = pytest.mark.long

PAGES = ("README.md", "docs/guide/bulk.md")
KINDS = ("send_newsletter", "reset_password", "reindex", "send_mail", "send_email", "upload")
UNDO = "bulk undo"


def commands(start):
    """Return the commands of the pages that begin like this, without those options that ask."""
    found = re.findall(rf"(?:^|`)awa (?:--embedded )?({start}[^`\n#]*)", text_of(*PAGES), re.M)
    return sorted({re.sub(r" --(preview|yes|watch)\b", "", text).strip() for text in found})


PROGRAMS = [block.text for block in blocks(ROOT / PAGES[1]) if "client.bulk" in block.text]
EXAMPLES = [*commands(r"bulk [\w-]+ '"), *commands(UNDO), *PROGRAMS]


class Mail:
    """An application whose handlers record their successes."""

    def __init__(self, client, conn):
        self.client, self.conn = client, conn
        self.is_repaired, self.sent = False, {}

        async def handle(job: Job, how: str, product: int = 1, bucket: str = "old"):
            if how == "fails" and job.attempt == 1:
                raise TerminalError("refused")
            if how == "retries" and not self.is_repaired:
                return RetryAfter(0.2)
            self.sent[job.id] = {name: getattr(job, name) for name in ("kind", "queue", "priority")}
            self.sent[job.id]["bucket"] = bucket
            return None

        for kind in KINDS:
            client.task(kind=kind, queue="mail", max_attempts=1_000)(handle)

    async def start(self):
        await self.client.set_queue_limits("mail", rate_limit=100, rate_period_seconds=1)
        calls = [{"how": how} for how in ("works", "fails", *["retries"] * 4)]
        for kind in KINDS:
            await self.client.insert_many(calls, kind=kind)
            await self.client.insert({"how": "waits", "product": 2}, kind=kind, run_at=days(90))
            # The jobs that retry may all be running during a preview, so a duplicate waits too.
            await self.client.insert_many([{"how": "works"}] * 2, kind=kind, run_at=days(0.02))
        await self.client.start([("mail", 2), ("slow", 2)])
        await self.until_none("attempt = 0 OR args ->> 'how' <> 'retries'")

    async def until_none(self, condition):
        """Wait until no such job is running or due soon."""
        query = (
            "SELECT count(*) = 0 FROM awa.jobs"
            f" WHERE finalized_at IS NULL AND run_at < now() + '1 s' AND ({condition})"
        )
        await eventually(lambda: value(self.conn, query))

    async def repair(self):
        """Let all jobs succeed, and skip the time of a spread."""
        self.is_repaired = True
        await self.client.set_queue_limits("slow", rate_limit=None)
        await self.conn.execute(
            "UPDATE awa.deferred_jobs SET run_at = now() WHERE run_at < now() + '1 h'"
        )
        await self.until_none("true")


def days(number):
    return datetime.now(UTC) + timedelta(days=number)


@pytest.fixture
def shown(monkeypatch):
    """The previews that operations and undos have returned."""
    seen, with_approval = [], previews.with_approval

    async def record(*args, with_policy, **options):
        preview = await with_approval(*args, with_policy=with_policy, **options)
        if with_policy:  # the others are internal
            seen.append(preview)
        return preview

    for module in (previews, undos):
        monkeypatch.setattr(module, "with_approval", record)
    return seen


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda text: text.split()[1])
async def test_example_does_what_its_preview_and_its_report_say(
    example, *, awa, conn, database_url, shown, monkeypatch
):
    async def command(text):
        ran = await asyncio.to_thread(awa, *shlex.split(text))
        assert ran.code == 0, ran.err

    async def latest():
        return await value(conn, "SELECT id FROM awa.batch_operations ORDER BY submitted_at DESC")

    async with AsyncClient(database_url) as client:
        await (mail := Mail(client, conn)).start()
        for text in commands("queue limit"):
            await command(text)
        if example.startswith(UNDO):
            await command(f"{commands('bulk move')[0]} --yes --watch")
            example = example.replace("OPERATION_ID", str(await latest()))
        if "operation:" in example:
            await command("bulk edit-args kind:upload --set bucket=new --yes --watch")
            example = re.sub(r"operation:\w+", f"operation:{await latest()}", example)
        if example in PROGRAMS:
            monkeypatch.setenv("AWA_DATABASE_URL", database_url)
            await eval(compile(example, PAGES[1], "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), {})
        else:
            await command(f"{example} --yes --watch")
        report = await client.get_batch_operation(await latest())
        await mail.repair()

    seen = [one for one in shown if one["op_kind"] == report["op_kind"]][-1]
    if not example.startswith(UNDO):  # which returns to the looser limit of mail
        assert not any(row["is_lifted"] for move in seen["moves"] for row in move["differences"])
    assert (report["state"], report["errored"]) == ("completed", 0)
    accounted = report["processed"] + report["skipped"] + (report["left_before_scan"] or 0)
    assert accounted >= seen["total_matched"] > 0
    await check_records(conn, mail.sent, seen, report)


async def check_records(conn, sent, seen, report):
    future = await rows(conn, "SELECT id, run_at FROM awa.jobs WHERE args ->> 'how' = 'waits'")
    assert [job for job in future if job["id"] in sent or job["run_at"] < days(89)] == []
    items = await rows(
        conn,
        "SELECT coalesce((before -> 'copy_id')::bigint, job_id) AS id"
        " FROM awa.batch_operation_items WHERE operation_id = %s AND state = 'processed'",
        report["id"],
    )
    changed = {item["id"] for item in items} - {job["id"] for job in future}
    if "state" not in seen["sample"][0]["after"]:  # an edit doesn't retry its failed jobs
        failed = await rows(conn, "SELECT id FROM awa.jobs WHERE args ->> 'how' = 'fails'")
        changed -= {job["id"] for job in failed}
    will_run = any((one["first_at"] or days(0)) < days(1 / 24) for one in seen["times"]["after"])
    assert changed & sent.keys() == (changed if will_run else set())

    first = seen["sample"][0]
    promised = first["after"] | {edit["path"]: edit["after"] for edit in first.get("changes", ())}
    for record in (sent[job_id] for job_id in changed & sent.keys()):
        assert record == {name: promised.get(name, own) for name, own in record.items()}

    if report["op_kind"] in ("cancel", "move_queue"):
        query = "SELECT id FROM awa.jobs WHERE kind = %s AND args ->> 'how' = 'retries'"
        meant = {job["id"] for job in await rows(conn, query, seen["filter"]["kind"])}
        missed = [job_id for job_id in meant & sent.keys() if sent[job_id]["queue"] == "mail"]
        assert len(missed) == sum(report["remaining"].values())
        assert not (missed and report["op_kind"] == "cancel")
