"""Keys that stand still are reported by cause, and the jobs behind them are no backlog."""

import html
import re

from awa.jobs.cli import live_status
from awa.monitoring.diagnosing.diagnosis import examine
from awa.queues import read as queues
from tests.batch.sequential import STRICT

ERROR = {"kind": "KeyError", "error": "no currency for ada@example.org"}
AGE = """UPDATE awa.deferred_jobs SET created_at = created_at - interval '1 hour',
             deferred_at = deferred_at - interval '1 hour',
             run_at = run_at - interval '1 hour' WHERE state = %s"""


async def stop_key(world, key, outcome, error=ERROR, *, times=1, jobs=4):
    ids = await world.enqueue_keyed(jobs, key, **STRICT)
    for _ in range(times):
        await world.retry(ids[:1])
        await world.finish(await world.claim(), outcome, error=error, delay_s=86_400)
    return ids


async def found(world, *codes):
    return [f for f in await examine(world.conn, stale_after_s=600) if f.code in codes]


async def test_keys_with_one_cause_are_one_finding_without_their_names(world):
    halts = [await stop_key(world, f"secret-{n}", "failed") for n in range(12)]
    other = await stop_key(world, "other", "failed", {"kind": "OSError", "error": "down"})
    many, single = await found(world, "key_halted")
    assert (many.job_id, single.job_id) == (halts[0][0], other[0])
    assert ("12 keys, with 36 jobs" in many.title, "3 jobs behind" in single.title) == (True, True)
    assert not re.search("secret|ada@", repr(many))
    (failed,) = await found(world, "jobs_failed")
    assert "Later jobs with the same key wait" in failed.detail


async def test_causes_beyond_the_limit_are_counted(world):
    for name in "ABCDEFGHIJK":
        await stop_key(world, name, "failed", {"kind": name, "error": ""}, jobs=1)
    assert "2 more keys" in (await found(world, "key_halted"))[-1].title


async def test_first_job_that_keeps_failing_is_reported_also_while_it_runs(world):
    await stop_key(world, "alone", "retried", times=3, jobs=1)
    await stop_key(world, "once", "retried")
    first, *_, last = await stop_key(world, "often", "retried", times=3)
    (finding,) = await found(world, "key_blocked")
    assert (finding.job_id, "3 jobs behind" in finding.title) == (first, True)
    where = await live_status.read(world.conn, last, with_stack=False)
    assert f"awa job retry {first}" in live_status.about_line(last, where)
    await world.retry([first])
    running = await world.claim()
    assert [again.key for again in await found(world, "key_blocked")] == [finding.key]
    await world.finish(running)
    assert await found(world, "key_blocked") == []


async def test_single_failure_is_reported_after_a_long_wait(world):
    first, *_ = await stop_key(world, "k", "retried")
    await world.conn.execute(AGE, ["retryable"])
    assert [finding.job_id for finding in await found(world, "key_blocked")] == [first]


async def test_handler_that_keeps_its_key_is_reported(world):
    await world.conn.execute("UPDATE awa.runtimes SET releases_turns = true")
    first, _ = await world.enqueue_keyed(2, **STRICT)
    await world.cancel_running(await world.claim_ids())
    assert await found(world, "key_awaits_handler") == []
    await world.conn.execute("UPDATE awa.stopping_handlers SET ended_at = '2000-01-01'")
    assert [finding.job_id for finding in await found(world, "key_awaits_handler")] == [first]


async def test_jobs_behind_a_failure_are_no_backlog(world, api):
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 1}'""")
    await stop_key(world, "a", "failed")
    await stop_key(world, "b", "retried")
    await world.conn.execute(AGE, ["available"])
    await world.enqueue_keyed(3, "healthy", **STRICT)
    assert await found(world, "long_wait") == []
    lanes = await queues.run_queries(world.conn, {"lanes": queues.backlog_query(None)})
    backlog = (await queues.whole_backlog(world.conn, None, lanes["lanes"]))["default"]
    outlook = (await queues.outlooks(world.conn, {"default": backlog}))["default"]
    assert (backlog.blocked.jobs, outlook["runnable"].jobs) == (6, 3)
    assert "Behind them: 6 jobs" in (await api.get("/queues/default")).text


async def test_buttons_of_a_finding_select_the_first_jobs_of_its_cause(world, api):
    for key in "ab":
        await stop_key(world, key, "failed")
        await stop_key(world, key * 2, "retried", times=3)
    await stop_key(world, "c", "failed", {"kind": "OSError", "error": "down"})
    links = re.findall(r'href="([^"]+)">\s*Retry the jobs', (await api.get("/")).text)
    pages = [(await api.get(html.unescape(link))).text for link in links]
    assert sorted(re.search(r"Retry (\d) job", page)[1] for page in pages) == ["1", "2", "2"]


async def test_more_workers_are_not_suggested_for_jobs_behind_a_waiting_workflow(world):
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 10}'""")
    await world.enqueue_keyed(2)
    waiting = {"_awa_workflow": "keeps_key", "_awa_awaits": {"signals": ["approved"]}}
    await world.finish(await world.claim(), "snoozed", delay_s=86_400, metadata=waiting)
    await world.conn.execute(AGE, ["available"])
    (finding,) = await found(world, "long_wait")
    assert "wait for their concurrency keys" in finding.title
    assert "More workers won't help" in finding.next_step
