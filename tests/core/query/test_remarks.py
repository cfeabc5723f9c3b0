"""Remarks about queues, kinds and ids that don't exist, in every interface."""

import json
from contextlib import nullcontext

import pytest

import awa as package
from awa.batch.submit.delays import NO_LEADER
from awa.core.errors import ValidationError
from awa.core.query.advising import remarks
from awa.queues import service as queues
from tests.fixtures.engine import World

MEANT = "Did you mean 'mail'?"


@pytest.fixture
async def job(conn):
    (job_id,) = await (await World.on(conn)).enqueue(1, "mail", kind="send")
    await conn.execute("UPDATE awa.runtimes SET state = 'stopped'")
    return job_id


async def test_existing_names_get_no_remark(conn, job):
    given = {"queue": "mail", "kinds": ["send"], "ids": [job, job]}
    assert await remarks.about(conn, given, {"queue": "mail"}) == []


async def test_each_unknown_name_and_id_is_named(conn, job):
    given = {"queues": ["mail", "Mail"], "kind": "sned", "ids": [job, 777]}
    target, queue, kind, ids = await remarks.about(conn, given, {"queue": "mial"})
    assert ("mial" in target, MEANT in target) == (True, True)
    assert ("'Mail'" in queue, MEANT in queue) == (True, True)
    assert ("'sned'" in kind, "'send'" in kind) == (True, True)
    assert ids.endswith(" 777.")


async def test_many_unknown_ids_are_counted(conn, job):
    (remark,) = await remarks.about(conn, {"ids": [job, *range(1_000, 3_000)]})
    assert "2,000 of the 2,001 ids: 1000, 1001" in remark


async def test_kind_outside_the_sample_is_found(conn, job, monkeypatch):
    monkeypatch.setattr(remarks, "KNOWN_MAX_ROWS", 1)
    await (await World.on(conn)).enqueue(1, "other", kind="newer")
    assert (
        await remarks.about(conn, {"kinds": ["send", "newer"], "queues": ["mail", "other"]}) == []
    )


async def test_target_without_a_worker_is_named_if_other_queues_have_one(conn, job):
    await conn.execute("""UPDATE awa.runtimes SET state = 'alive', queues = '{"idle": {}}'""")
    assert await remarks.about_target(conn, "idle") == []
    (remark,) = await remarks.about_target(conn, "mail")
    assert "has no worker" in remark


@pytest.mark.parametrize(
    "command",
    [
        "job move 1 mial",
        "job list --queue mial",
        "queue pause mial",
        "queue limit mial --rate 10/min",
        "dlq keep mial",
        "dlq list --queue mial",
        "dlq depth --queue mial",
        'batch-ops preview --op-kind cancel --filter {"queue":"mial"}',
        'batch-ops submit --op-kind move_queue --all --spec {"queue":"mial"} --yes',
    ],
)
def test_command_suggests_the_queue(awa, command):
    awa("enqueue", "--kind", "send", "--queue", "mail")
    assert MEANT in awa(*command.split()).out
    result = awa("--json", *command.replace("mial", "maill").split()).document
    (warning,) = (text for text in result["warnings"] if text != NO_LEADER)
    assert MEANT in warning


def test_missing_queue_is_an_error_with_a_suggestion(awa, caplog):
    awa("enqueue", "--kind", "send", "--queue", "mail")
    for command in ("stats", "resume", "limit"):
        ran = awa("queue", command, "mial")
        assert (ran.code, "did you mean 'mail'?" in ran.err) == (3, True)
        assert MEANT not in caplog.text


async def test_api_suggests_the_queue(api, job):
    move = {"op_kind": "move_queue", "all": True, "spec": {"queue": "mial"}}
    for method, path, body in [
        ("GET", "/api/jobs?queue=mial", None),
        ("GET", "/api/dlq?queue=mial", None),
        ("GET", "/api/dlq/depth?queue=mial", None),
        ("POST", "/api/batch-ops/preview", move),
        ("POST", "/api/batch-ops", move),
        ("POST", "/api/dlq/purge", {"queue": "mial"}),
        ("PATCH", "/api/queues/MAIL", {"max_running": 1}),
        ("POST", "/api/queues/Mail/pause", None),
        ("PUT", "/api/dlq/queues/MAil", None),
        ("PATCH", f"/api/jobs/{job}", {"queue": "mial"}),
    ]:
        result = (await api.request(method, path, json=body)).json()
        (warning,) = (text for text in result["warnings"] if text != NO_LEADER)
        assert MEANT in warning, path


async def test_api_suggests_names_for_new_jobs(api, job):
    right = {"kind": "send", "queue": "mail"}
    assert "warnings" not in (await api.post("/api/jobs", json=right)).json()
    one = await api.post("/api/jobs", json={"kind": "sned", "queue": "mial"})
    queue, kind = one.json()["warnings"]
    assert (one.status_code, MEANT in queue, "'send'" in kind) == (201, True, True)
    several = await api.post("/api/jobs", json={"jobs": [right, right | {"queue": "Mail"}]})
    assert MEANT in several.json()["warnings"][0]


async def test_names_of_new_jobs_are_looked_up_once(conn, job):
    names, jobs = remarks.NewNames(), [{"kind": "send", "queue": "mail"}]
    assert await names.about(conn, jobs) == []
    await conn.close()
    assert await names.about(conn, jobs) == []


async def test_counts_have_their_remarks_in_a_header(api, job):
    assert "awa-warnings" not in (await api.get("/api/jobs/counts?queue=mail")).headers
    found = await api.get("/api/jobs/counts?queue=mailж")
    assert {count["jobs"] for count in found.json().values()} == {0}
    assert MEANT in json.loads(found.headers["awa-warnings"])[0]


async def test_client_logs_the_suggestion(database_url, job, caplog):
    async with package.AsyncClient(database_url) as client:
        for call in [
            lambda: client.move_queue("mial", filter={"kind": "send"}),
            lambda: client.queue_stats("mial"),
            lambda: client.list_dlq(queue="mial"),
            lambda: client.drain_queue("mial"),
            lambda: client.purge_dlq(queue="mial"),
            lambda: client.pause_queue("Mail"),
            lambda: client.set_queue_limits("MAIL", max_running=1),
            lambda: client.set_enqueue_shards("MAIl", 2),
            lambda: client.set_dlq("MAil", True),
            lambda: client.move_job(job, "mial"),
        ]:
            caplog.clear()
            await call()
            assert caplog.text.count(MEANT) == 1


async def test_slow_search_claims_less_and_keeps_the_transaction(conn, job, connect, monkeypatch):
    monkeypatch.setattr(remarks, "IDS_MAX_MS", 50)
    monkeypatch.setattr(remarks, "NAMES_MAX_MS", 50)
    blocker = await connect()
    async with blocker.transaction(), conn.transaction():
        await blocker.execute("LOCK TABLE awa.deferred_jobs")
        (remark,) = await remarks.about(conn, {"ids": [job, 777]})
        assert "too long" in remark
        assert (await queues.pause(conn, "mail"))["paused"]
        assert await (await conn.execute("SHOW statement_timeout")).fetchone() == ("0",)


async def test_fleet_needs_a_filter_name_once_and_the_target_everywhere(
    conn, job, empty_database_url
):
    async with package.AsyncClient(empty_database_url) as other:
        await other.migrate()
        databases = {"eu": lambda: nullcontext(conn), "us": other.connection}
        assert await remarks.about(databases, {"queue": "mail", "kind": "send", "ids": [job]}) == []
        target, queue = await remarks.about(databases, {"queue": "mial"}, {"queue": "mail"})
    assert target.startswith("us: ")
    assert MEANT in queue


async def test_console_suggests_the_queue(console, job):
    assert (await console.get("/jobs?q=queue:mial")).says(MEANT)
    assert (await console.get("/dead-letters/list?queue=mial")).says(MEANT)
    await console.send(await console.get(f"/jobs/{job}"), "/move", queue="mial")
    moved = await console.get(f"/jobs/{job}")
    assert MEANT in moved.one(class_="warn").text


async def test_repeated_state_suggests_a_list(client):
    with pytest.raises(ValidationError, match="write state:failed,retryable"):
        await client.list_jobs("state:failed state:retryable")
