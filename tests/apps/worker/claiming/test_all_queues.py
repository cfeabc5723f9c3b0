"""With `all_queues`, a worker also serves the queues that have jobs of its kinds."""

import asyncio
from collections import Counter

import pytest

import awa
from awa.apps.worker.claiming import queue_loop, queue_search
from awa.core.errors import DatabaseError
from tests.fixtures.waiting import eventually

OTHER_JOBS = """SELECT id, state, attempt, errors, ready_at FROM awa.jobs
                 WHERE kind = 'other' ORDER BY id"""


class Jobs:
    """The jobs of the kind `own`, which wait for `gate`."""

    def __init__(self, client, conn):
        self.client = client
        self.conn = conn
        self.started = []
        self.gate = asyncio.Event()
        self.gate.set()

        @client.task(kind="own", queue="named")
        async def own() -> None:
            self.started.append(awa.current_job().queue)
            await self.gate.wait()

        self.task = own

    async def add(self, queue, count=1, kind="own", conn=None):
        await (conn or self.conn).execute(
            "SELECT awa.enqueue(%s, '{}', queue => %s) FROM generate_series(1, %s)",
            (kind, queue, count),
        )

    async def have_started(self, count):
        await eventually(lambda: len(self.started) >= count, invariant=True)

    async def rows(self, query):
        return await (await self.conn.execute(query)).fetchall()


@pytest.fixture
def jobs(client, conn, monkeypatch):
    monkeypatch.setattr(queue_search, "POLL_MIN_S", 0.01)
    monkeypatch.setattr(queue_search, "POLL_MAX_S", 0.02)
    monkeypatch.setattr(queue_search, "REREAD_AFTER_S", 3600.0)
    jobs = Jobs(client, conn)
    yield jobs
    jobs.gate.set()


@pytest.fixture
def idle(client, worker_of):
    """Wait until the search has read everything, and no queue has a job for the worker."""

    async def is_idle():
        return not await worker_of(client).other_queues.has_work()

    return lambda: eventually(is_idle)


@pytest.fixture
def claims(monkeypatch):
    """The results of all claims."""
    results = []
    claim = queue_loop.claim

    async def recorded(*args, **options):
        results.append(await claim(*args, **options))
        return results[-1]

    monkeypatch.setattr(queue_loop, "claim", recorded)
    return results


@pytest.fixture
def statements(monkeypatch):
    """The names and parameters of the statements that return rows."""
    calls = []
    rows = queue_search.run.rows

    async def recorded(conn, name, params=None):
        calls.append((name, params))
        return await rows(conn, name, params)

    monkeypatch.setattr(queue_search.run, "rows", recorded)
    return calls


async def wait_for_calls(statements, name, count):
    before = len(statements)
    await eventually(lambda: sum(call[0] == name for call in statements[before:]) >= count)


async def test_queues_are_served_however_their_jobs_arrive(client, jobs, idle):
    await client.pause_queue("named")
    await jobs.add("before")
    await client.start(["named"], all_queues=True)
    await idle()

    await jobs.add("sql")
    await jobs.task.options(queue="deferred", delay=0.05).enqueue()
    await jobs.add("named")
    await client.bulk.move_queue("queue:named", queue="moved")

    await jobs.have_started(4)
    assert sorted(jobs.started) == ["before", "deferred", "moved", "sql"]


async def test_worker_without_the_option_serves_only_named_queues(client, jobs):
    await jobs.add("later")
    await client.start(["named"])
    await jobs.add("named")

    await jobs.have_started(1)
    await client.shutdown()
    assert jobs.started == ["named"]


async def test_other_queues_have_their_own_slots(client, jobs, worker_of):
    jobs.gate.clear()
    for number in range(5):
        await jobs.add(f"tenant-{number}", 5)
    await client.start(["named"], max_workers=2, all_queues=True, all_queues_slots=3)
    await jobs.have_started(3)

    await jobs.add("named", 5)

    await jobs.have_started(5)
    assert Counter(queue == "named" for queue in jobs.started) == {True: 2, False: 3}
    status = worker_of(client).status()
    assert (status.slots, status.busy) == (5, 5)
    assert await client.shutdown(0) == 5


async def test_queues_take_turns(client, jobs):
    for queue in "abc":
        await jobs.add(queue, 4)

    await client.start(all_queues=True, all_queues_slots=1)

    await jobs.have_started(12)
    assert [sorted(jobs.started[n : n + 3]) for n in range(0, 12, 3)] == [["a", "b", "c"]] * 4


async def test_jobs_of_other_kinds_are_not_touched(client, jobs, idle, monkeypatch):
    monkeypatch.setattr(queue_search, "CALL_MAX_ROWS", 300)
    await jobs.add("theirs", 3, kind="other")
    for others in 700, 1, 250:
        await jobs.add("mixed", others, kind="other")
        await jobs.add("mixed", 2)
    await jobs.add("mixed", 5, kind="other")
    before = await jobs.rows(OTHER_JOBS)

    await client.start(all_queues=True)
    await jobs.have_started(6)
    await idle()
    await jobs.add("mixed")
    await jobs.have_started(7)

    await client.shutdown()
    assert await jobs.rows(OTHER_JOBS) == before


async def test_passed_jobs_run_once_and_in_order_in_their_own_application(client, jobs, idle):
    for _ in range(5):
        await jobs.add("mixed", 2, kind="other")
        await jobs.add("mixed")
    await client.start(all_queues=True)
    await jobs.have_started(5)
    await client.shutdown()
    ran = []

    @client.task(kind="other")
    async def other() -> None:
        ran.append(awa.current_job().id)

    await client.start([("mixed", 1)])

    await eventually(lambda: len(ran) >= 10, invariant=True)
    await client.shutdown()
    assert ran == [row[0] for row in await jobs.rows(OTHER_JOBS)]
    assert len(jobs.started) == 5


@pytest.mark.long
async def test_passed_jobs_do_not_grow_the_claim_rows_without_end(client, jobs):
    await jobs.conn.execute(
        """SELECT awa.enqueue(kind, '{}', queue => 'mixed')
             FROM generate_series(1, 1200) n, unnest('{other, own}'::text[]) kind ORDER BY n, kind"""
    )

    await client.start(all_queues=True, all_queues_slots=50)

    await jobs.have_started(1200)
    await client.shutdown()
    assert await jobs.rows("SELECT count(*) < 1100 FROM awa.lane_heads, unnest(owed)") == [(True,)]
    unharmed = "SELECT count(*) FROM awa.jobs WHERE kind = 'other' AND attempt = 0"
    assert await jobs.rows(unharmed) == [(1200,)]


async def test_jobs_that_another_application_returns_are_run(client, jobs, idle, world):
    await jobs.add("mixed", 3)
    taken = await world.claim(queue="mixed")
    await client.start(all_queues=True, roles=["worker"])
    await idle()

    error = {"error": "no handler", "kind": "UnknownJobKind"}
    await world.finish(taken, "snoozed", delay_s=3600.0, error=error)

    await jobs.have_started(3)


async def test_jobs_behind_moved_ones_are_found(client, jobs):
    await jobs.add("later", 300, kind="other")
    await jobs.add("later")
    await client.start(roles=["maintenance"])
    await client.bulk.move_queue("kind:other", queue="theirs")
    moved = "SELECT FROM awa.jobs WHERE queue = 'theirs' HAVING count(*) = 300"
    await eventually(lambda: jobs.rows(moved))
    await client.shutdown()

    await client.start(all_queues=True)

    await jobs.have_started(1)


async def test_chain_of_one_concurrency_key_continues(client, jobs):
    for _ in range(3):
        await jobs.task.options(queue="later", concurrency_key="one").enqueue()

    await client.start(all_queues=True)

    await jobs.have_started(3)


async def test_workflow_and_its_child_run_in_other_queues(client, jobs):
    @client.workflow(queue="flows")
    async def flow() -> str:
        await jobs.task.options(queue="children").run()
        return "done"

    await client.start(all_queues=True)

    assert await client.result(await flow.enqueue(), 120) == "done"
    assert jobs.started == ["children"]


@pytest.mark.parametrize("others", [1, 300])
async def test_enqueue_that_commits_late_is_found(jobs, idle, connect, others, monkeypatch):
    await jobs.add("mixed", others, kind="other")
    producer = await connect()
    await jobs.client.start(all_queues=True)

    async with producer.transaction():
        await jobs.add("mixed", conn=producer)
        await jobs.add("mixed", kind="other")
        for _ in range(4):  # enough for a search to settle its position
            await idle()
    if others > 1 and await jobs.rows("SELECT 1 WHERE awa.storage() = 'canonical'"):
        monkeypatch.setattr(queue_search, "REREAD_AFTER_S", 0.0)  # it has no index of late jobs
        monkeypatch.setattr(queue_search, "REREAD_SHARE", 0.5)

    await jobs.have_started(1)


async def ended(client, operation):
    return (await client.bulk.wait(await operation, timeout=120))["id"]


async def rename(jobs, job_id):
    await ended(jobs.client, jobs.client.bulk.set_kind({"ids": [job_id]}, kind="other"))
    yield
    await ended(jobs.client, jobs.client.bulk.set_kind({"ids": [job_id]}, kind="own"))


def undone(op_kind, spec):
    async def steps(jobs, job_id):
        client = jobs.client
        submitted = client.submit_batch_operation(op_kind, spec, filter={"ids": [job_id]})
        operation = await ended(client, submitted)
        yield
        await ended(client, client.undo_batch_operation(operation))

    return steps


async def retry(jobs, job_id):
    await jobs.client.cancel(job_id)
    yield
    await jobs.client.retry(job_id)


async def move(jobs, job_id):
    await jobs.client.move_job(job_id, "excepted")
    yield
    await jobs.client.move_job(job_id, "later")


async def release(jobs, job_id):
    rule = await jobs.client.create_rule("hold", {}, filter={"kind": "own"})
    yield
    await jobs.client.end_rule(rule["id"])


CHANGES = {
    "rename": rename,
    "undone rename": undone("set_kind", {"kind": "other"}),
    "undone cancel": undone("cancel", {}),
    "undone move": undone("move_queue", {"queue": "excepted"}),
    "undone reschedule": undone("reschedule", {"shift_seconds": 3600}),
    "retry": retry,
    "move": move,
    "release": release,
}


@pytest.mark.parametrize("others", [1, 300])
@pytest.mark.parametrize("change", CHANGES)
async def test_idle_worker_finds_the_job_of_each_change(client, jobs, idle, change, others):
    await client.pause_queue("later")
    await jobs.add("later", others, kind="other")
    await jobs.add("later")
    await jobs.add("later", others, kind="other")
    ((job_id,),) = await jobs.rows("SELECT id FROM awa.jobs WHERE kind = 'own'")
    await client.start(all_queues=True, except_queues=["excepted"])
    steps = CHANGES[change](jobs, job_id)
    await anext(steps)
    await client.resume_queue("later")
    for _ in range(4):  # enough for a search to settle its position
        await idle()
    assert jobs.started == []

    await anext(steps, None)

    await jobs.have_started(1)


async def test_paused_queue_waits_until_it_is_resumed(client, jobs, idle):
    await client.pause_queue("later")
    await jobs.add("later")
    await client.start(all_queues=True)
    await idle()
    assert jobs.started == []

    await client.resume_queue("later")

    await jobs.have_started(1)


@pytest.mark.parametrize("limit", ["rate_limit = 2, rate_period_s = 3600", "max_running = 2"])
async def test_limit_of_one_queue_applies_and_does_not_delay_others(client, jobs, limit):
    jobs.gate.clear()
    await jobs.conn.execute("INSERT INTO awa.queue_meta (queue) VALUES ('slow')")
    await jobs.conn.execute(f"UPDATE awa.queue_meta SET {limit}")
    await jobs.add("slow", 5)
    await client.start(all_queues=True)
    await jobs.have_started(2)

    await jobs.add("fast", 3)
    await jobs.have_started(5)
    assert Counter(jobs.started) == {"slow": 2, "fast": 3}

    await jobs.conn.execute(
        "UPDATE awa.queue_meta SET rate_limit = NULL, rate_period_s = NULL, max_running = NULL"
    )
    await jobs.have_started(8)


async def test_jobs_that_a_limiting_rule_holds_are_released(client, jobs):
    jobs.gate.clear()
    await client.create_rule("limit", {"max_running": 1}, "kind:own")
    await jobs.add("later", 4)
    await client.start(all_queues=True)
    held = "SELECT FROM awa.deferred_jobs WHERE held_by IS NOT NULL HAVING count(*) = 3"
    await eventually(lambda: jobs.rows(held))
    await jobs.have_started(1)
    assert len(jobs.started) == 1
    await client.shutdown(0)
    for (job_id,) in await jobs.rows("SELECT id FROM awa.lane_waiting"):
        await client.cancel(job_id)
    jobs.gate.set()

    await client.start(all_queues=True)

    await jobs.have_started(4)


async def test_idle_search_reads_no_lane(client, jobs, idle, statements):
    for number in range(20):
        await jobs.add(f"theirs-{number}", kind="other")
        await jobs.add(f"ours-{number}")
    await client.pause_queue("ours-0")
    await client.start(all_queues=True)
    await jobs.have_started(19)
    await idle()
    await idle()
    statements.clear()

    await wait_for_calls(statements, "claiming/arrivals", 3)

    assert "claiming/search_lanes" not in dict(statements)


async def test_excepted_queues_are_left_alone(client, jobs, idle, world):
    await client.create_rule("limit", {"max_running": 5}, "queue:sms-held")
    await jobs.add("sms-returned")
    await world.return_unknown("sms-returned")
    for queue in "sms-held", "sms-before", "sms-named", "sms":
        await jobs.add(queue)
    await jobs.rows("SELECT awa.sweep_lane(lane_id, 0, 10) FROM awa.lanes")

    await client.start(["sms-named"], all_queues=True, except_queues=["sms-*"])
    await idle()
    await jobs.add("sms-later")
    await jobs.add("mail")
    await jobs.have_started(3)
    await idle()

    assert sorted(jobs.started) == ["mail", "sms", "sms-named"]


async def test_claims_fill_their_slots_between_jobs_of_other_kinds(
    client, jobs, claims, monkeypatch
):
    monkeypatch.setattr(queue_search, "POLL_MIN_S", 3600.0)  # so that no search helps the claims
    monkeypatch.setattr(queue_search, "POLL_MAX_S", 3600.0)
    group = [awa.Draft({}, kind="own")] + [awa.Draft({}, kind="other")] * 1000
    await client.insert_many(group * 30, queue="mixed")

    await client.start(all_queues=True, roles=["worker"])

    await jobs.have_started(30)
    assert len(claims[0].jobs) == 10


async def test_limit_lets_own_jobs_pass_the_held_jobs_of_other_kinds(client, jobs):
    await client.create_rule("limit", {"max_running": 2}, "queue:mixed")
    await jobs.add("mixed", 300, kind="other")
    await jobs.add("mixed", 5)
    await jobs.rows("SELECT awa.sweep_lane(lane_id, 0, 1000) FROM awa.lanes")
    before = await jobs.rows(OTHER_JOBS)

    await client.start(all_queues=True, roles=["worker"])

    await jobs.have_started(5)
    assert await jobs.rows(OTHER_JOBS) == before


@pytest.mark.parametrize("per", [{}, {"per": "kind"}])
async def test_queues_do_not_claim_while_a_limit_has_no_room(client, jobs, claims, statements, per):
    spec = {"rate_limit": 1, "rate_period_seconds": 3600, **per}
    rule = await client.create_rule("limit", spec, "kind:own")
    for number in range(10):
        await jobs.add(f"tenant-{number}", 2)
    await client.start(all_queues=True, roles=["worker"])
    held = "SELECT FROM awa.deferred_jobs WHERE held_by IS NOT NULL HAVING count(*) = 19"
    await eventually(lambda: jobs.rows(held))
    await wait_for_calls(statements, "claiming/arrivals", 3)
    claims.clear()

    await wait_for_calls(statements, "claiming/arrivals", 15)
    assert len(claims) <= 1  # one may have been in flight

    await client.change_rule(rule["id"], spec={**spec, "rate_limit": 100})
    await jobs.have_started(20)


async def test_queues_take_turns_under_a_limit(client, jobs):
    await client.create_rule("limit", {"max_running": 1}, "kind:own")
    for queue in "abc":
        await jobs.add(queue, 20)

    await client.start(all_queues=True, roles=["worker"])

    await jobs.have_started(60)
    assert set(jobs.started[3:15]) == set("abc")


@pytest.mark.parametrize("trouble", ["failed search", "lost connections"])
async def test_search_starts_afresh(client, jobs, idle, monkeypatch, trouble):
    await jobs.add("later", 300, kind="other")
    await client.start(all_queues=True, roles=["worker"])
    await idle()
    # Like a job at a position that the database has given out a second time, it isn't an arrival.
    await jobs.conn.execute(
        "UPDATE awa.ready_entries SET kind = 'own' WHERE job_id = (SELECT min(id) FROM awa.jobs)"
    )
    rows = queue_search.run.rows

    async def failing(conn, name, params=None):
        if name == "claiming/arrivals":
            monkeypatch.setattr(queue_search.run, "rows", rows)
            raise DatabaseError("the search has failed")
        return await rows(conn, name, params)

    if trouble == "failed search":
        monkeypatch.setattr(queue_search.run, "rows", failing)
    else:
        await jobs.conn.execute(
            """SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                WHERE datname = current_database() AND pid <> pg_backend_pid()
                  AND backend_type = 'client backend'"""
        )

    await jobs.have_started(1)


async def test_star_names_a_queue_and_points_to_all_queues(client, jobs, caplog):
    await jobs.add("*")

    await client.start(["*"])

    await jobs.have_started(1)
    assert "--all-queues" in caplog.text


class TestQueueWithItsOwnWorker:
    @pytest.fixture(autouse=True)
    async def _dedicated_worker(self, conn):
        await conn.execute(
            """INSERT INTO awa.runtimes (id, host, pid, version, roles, queues, kinds) VALUES
               (gen_random_uuid(), 'large', 1, '', '{worker}', '{"video": 1, "named": 1}', '{own}')"""
        )

    async def end_it(self, conn, seconds_ago):
        await conn.execute(
            """UPDATE awa.runtimes SET state = 'stopped', settled = true,
                      ended_at = now() - %s * interval '1 second' WHERE host = 'large'""",
            (seconds_ago,),
        )

    async def test_is_left_to_it_until_a_minute_after_its_end(self, client, conn, jobs, idle):
        await jobs.add("video", 3)
        await jobs.add("mail")
        await client.start(all_queues=True, roles=["worker"])
        await jobs.have_started(1)
        await idle()
        await self.end_it(conn, 0)
        await idle()
        assert jobs.started == ["mail"]
        assert await jobs.rows("SELECT FROM awa.all_queues_workers('{video}')") == []

        await self.end_it(conn, 61)

        await jobs.have_started(4)

    async def test_is_served_if_this_worker_names_it_too(self, client, jobs):
        await jobs.add("named")

        await client.start(["named"], all_queues=True, roles=["worker"])

        await jobs.have_started(1)

    async def test_is_served_for_the_kinds_that_it_does_not_know(self, client, jobs):
        @client.task(kind="thumbnail")
        async def thumbnail() -> None: ...

        await jobs.add("video", 3)
        job = await thumbnail.options(queue="video").enqueue()

        await client.start(["named"], all_queues=True, roles=["worker"])

        await client.result(job, 60)
        assert jobs.started == []


@pytest.mark.parametrize(
    ("options", "field"),
    [
        ({"all_queues": "yes"}, "all_queues"),
        ({"all_queues": True, "roles": ["maintenance"]}, "all_queues"),
        ({"all_queues_slots": 5}, "all_queues_slots"),
        ({"queues": ["mail"], "except_queues": ["sms"]}, "except_queues"),
        ({"all_queues": True, "except_queues": "sms"}, "except_queues"),
        ({"all_queues": True, "except_queues": [""]}, "except_queues"),
        ({"all_queues": True, "except_queues": [5]}, "except_queues"),
        ({"queues": ["*"], "all_queues": True}, "queues"),
        ({"all_queues": True, "all_queues_slots": 0}, "all_queues_slots"),
        ({"all_queues": True, "all_queues_slots": 2, "max_workers": 3}, "all_queues_slots"),
    ],
)
async def test_invalid_options_are_refused(client, options, field):
    with pytest.raises(awa.ValidationError) as raised:
        await client.start(**options)

    assert [problem.field for problem in raised.value.fields] == [field]
