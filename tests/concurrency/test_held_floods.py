"""Claims pass a flood of held jobs, and neither start one of them nor strand another job."""

import pytest

from awa.batch.submit import control
from awa.batch.submit.submit import submit
from tests.batch import kit as batch
from tests.concurrency.stage import Actor, Rewrite, Stage
from tests.core.engine.work import counted
from tests.rules.kit import create, end, held, later, serve, take, take_ids, tenant

RANGES = "rules/held_ranges"
# On a busy machine, a test can take longer than an operation may rest between its steps.
PATIENT = Rewrite(
    "rules/operation_holds", "step_max_s constant float8 := 1;", "step_max_s float8 := 3600;"
)
# These make each claim read to the end, and review the front only if a test asks for it.
UNHURRIED = Rewrite(RANGES, "interval '0.1 s'", "interval '1 h'")
HURRIED = Rewrite(RANGES, "interval '1 h'", "interval '-1 h'")
RESTING = Rewrite(RANGES, "held.rested_at)) < rest_s", "held.rested_at)) < 3600")
SLOWDOWNS = {
    "pending": "state = 'pending'",
    "paused": "state = 'paused', paused_from = 'running'",
    "limited": "max_rows_per_second = 10",
    "throttled": """throttle = '{"action": "slowed"}'""",
    "behind another": "waits_for = '{}'",
    "waiting": "wait_until = now() + '1 h'",
    "on trial": """trial = '{"state": "sampling"}'""",
    "without a leader": "updated_at = now() - interval '2 h'",
    "ahead of the clock": "updated_at = now() + interval '2 h'",
}
EXPIRY = "expires_at = now()"
FILTER = """filter = '{"kind": "spam"}'"""
FLOOD = 1_500
# The first claim parks the jobs with which it meets the flood.
SLOTS = 10


async def new_actor(stage: Stage) -> Actor:
    await stage.rewrite([PATIENT, UNHURRIED, RESTING])
    return await stage.actor()


async def start_move(stage: Stage, actor: Actor, state: str = "running") -> None:
    """Start to move the jobs of the kind `news` with a hold, and stop before the first change."""
    await submit(actor.conn, "move_queue", {"kind": "news"}, {"queue": "slow"}, hold_jobs=True)
    async with batch.pool_of(stage.url) as pool:
        runner = await batch.new_runner(actor.conn, pool)
        while await actor.fetch("SELECT state FROM awa.batch_operations") != (state,):
            assert await runner.step()


async def run_operations(stage: Stage, actor: Actor) -> None:
    async with batch.pool_of(stage.url) as pool:
        await batch.run_to_end(await batch.new_runner(actor.conn, pool))


async def passed_flood(stage: Stage, state: str = "running") -> tuple[Actor, list[int]]:
    """Return an actor whose claims have passed the jobs of a move, and these jobs."""
    actor = await new_actor(stage)
    news = await actor.enqueue(FLOOD, kind="news")
    resets = await actor.enqueue(2, kind="reset")
    await start_move(stage, actor, state)
    assert await actor.claim_ids(SLOTS) == resets
    assert await held(actor) == news[:SLOTS]
    return actor, news


async def flood_under(stage: Stage, action: str, spec=None) -> tuple[Actor, object, list[int]]:
    """As `passed_flood`, with a rule. Also returns the rule."""
    actor = await new_actor(stage)
    news = await actor.enqueue(FLOOD, kind="news", tags=["bulk"])
    resets = await actor.enqueue(2, kind="reset")
    rule = await create(actor, action, spec, tag="bulk")
    assert [job.job_id for job in await actor.claim(SLOTS) if job.kind == "reset"] == resets
    assert await in_lane(actor) >= FLOOD - 300
    await rest(actor)
    return actor, rule, news


async def rest(actor: Actor) -> None:
    await actor.conn.execute("UPDATE awa.held_ranges SET rested_at = now()")


async def review(actor: Actor) -> None:
    await actor.conn.execute("UPDATE awa.held_ranges SET rested_at = now() - interval '2 h'")


async def in_lane(actor: Actor) -> int:
    query = "SELECT count(*) FROM awa.lane_waiting WHERE queue = 'default' AND priority = 2"
    return (await actor.fetch(query))[0]


async def ranges(actor: Actor) -> int:
    return (await actor.fetch("SELECT count(*) FROM awa.held_ranges, unnest(seqs)"))[0]


async def overwrite(actor: Actor, statement: str) -> None:
    async with actor.conn.transaction():
        await actor.conn.execute("SET LOCAL session_replication_role = replica")
        await actor.conn.execute(statement)


async def put_in_force(actor: Actor, rule, value: str | None, state: str) -> None:
    await actor.conn.execute(
        "INSERT INTO awa.rule_values (rule_id, value_key, value, state, due_at)"
        " VALUES (%s, awa.value_key(%s), %s, %s, now() + '1 h')",
        [rule, value, value, state],
    )


@pytest.mark.parametrize("state", ["scanning", "running"])
async def test_claims_leave_a_flood_to_its_operation(stage: Stage, state: str) -> None:
    actor, news = await passed_flood(stage, state)
    await review(actor)
    claimed = await actor.claim_call()
    assert (claimed.jobs, claimed.throttle) == ([], ("rule", pytest.approx(0.25, abs=0.001)))
    arrivals = await actor.enqueue(3, kind="reset")
    assert await take_ids(actor) == arrivals
    assert await held(actor) == news[:SLOTS]
    await run_operations(stage, actor)
    await serve(actor)
    assert await take_ids(actor) == []
    assert sorted(await take_ids(actor, 2 * FLOOD, "slow")) == news
    await stage.audit()


@pytest.mark.parametrize(
    ("action", "spec"),
    [
        ("hold", None),
        ("cancel", None),
        ("move_queue", {"queue": "slow"}),
        ("set_priority", {"priority": 4}),
        ("limit", {"max_running": 1}),
        ("limit", {"max_running": 1, "per": "kind"}),
    ],
)
async def test_claims_pass_the_flood_of_a_rule_and_sweep_it_without_a_leader(
    stage: Stage, action: str, spec
) -> None:
    actor, _, news = await flood_under(stage, action, spec)
    await review(actor)
    started = [job for job in await take(actor, 2 * FLOOD) if job.priority == 2]
    assert (started, await in_lane(actor), await ranges(actor)) == ([], 0, 0)
    assert (await actor.audit()).keys() >= set(news)


@pytest.mark.parametrize("search", [{"args_contains": {"n": 1}}, {"attempt_lt": 1, "tag": "a"}])
async def test_jobs_that_differ_only_in_other_fields_keep_their_order(stage: Stage, search) -> None:
    actor = await new_actor(stage)
    others = []
    for _ in range(4):
        await actor.enqueue(700, args_json='{"n": 1}', tags=["a"])
        others += await actor.enqueue(2, args_json='{"n": 2}', tags=["a"])
    await overwrite(actor, "UPDATE awa.ready_entries SET attempt = (args ->> 'n')::int - 1")
    await create(actor, "hold", **search)
    assert await actor.claim_ids(SLOTS) == others
    assert len(await held(actor)) == SLOTS


async def test_newer_jobs_start_although_the_hold_has_their_kind(stage: Stage) -> None:
    actor = await new_actor(stage)
    await actor.enqueue(FLOOD, kind="news")
    await start_move(stage, actor)
    newer = await actor.enqueue(3, kind="news")
    assert await actor.claim_ids(SLOTS) == newer
    assert len(await held(actor)) == SLOTS


async def test_floods_in_shards_and_among_other_queues_are_one_range_each(stage: Stage) -> None:
    actor = await new_actor(stage)
    await actor.force_shards("default", 2)
    for _ in range(30):
        await actor.enqueue(100, kind="news")
        await actor.enqueue(1, "other")
    await start_move(stage, actor)
    for _ in range(5):
        await actor.enqueue(1, "other")
        resets = await actor.enqueue(kind="reset")
        assert await take_ids(actor, SLOTS) == resets
    assert await ranges(actor) == 2


async def test_few_held_jobs_are_parked(stage: Stage) -> None:
    actor = await new_actor(stage)
    news = await actor.enqueue(200, kind="news")
    await start_move(stage, actor)
    assert await take_ids(actor, SLOTS) == []
    assert await held(actor) == news


async def test_open_breaker_is_passed_until_it_closes(stage: Stage) -> None:
    actor = await new_actor(stage)
    news = await actor.enqueue(FLOOD, kind="news")
    resets = await actor.enqueue(2, kind="reset")
    await put_in_force(actor, await create(actor, "breaker", kind="news"), None, "open")
    await create(actor, "hold", kind="unrelated")
    assert await actor.claim_ids(SLOTS) == resets
    await rest(actor)
    await actor.conn.execute("UPDATE awa.rule_values SET state = 'closed'")
    assert await actor.claim_ids(3) == news[SLOTS : SLOTS + 3]


async def test_noisy_tenants_keep_their_order_while_others_pass_them(stage: Stage) -> None:
    actor = await new_actor(stage)
    floods = {name: await actor.enqueue(800, **tenant(name)) for name in "ab"}
    quiet = await actor.enqueue(2, **tenant("q"))
    rule = await create(actor, "fair", {"per": "tag:tenant"})
    for name in floods:
        await put_in_force(actor, rule, name, "noisy")
    started = await actor.claim(SLOTS)
    assert [job.job_id for job in started[:2]] == quiet
    for step in range(12):
        await (rest if step < 4 else review)(actor)
        await actor.finish(started[-SLOTS:])
        floods["b"] += await actor.enqueue(**tenant("b"))
        started += await actor.claim(SLOTS)
    for name, flood in floods.items():
        ids = [job.job_id for job in started if job.tags[-1] == f"tenant:{name}"]
        assert ids == flood[: len(ids)] != []


async def test_watcher_and_claims_pass_a_flood_together(stage: Stage) -> None:
    actor = await new_actor(stage)
    await actor.enqueue(FLOOD, **tenant("a"))
    quiet = await actor.enqueue(2, **tenant("q"))
    await create(actor, "fair", {"per": "tag:tenant"})
    await later(actor, 5)
    assert (await actor.claim_ids(SLOTS))[:2] == quiet


@pytest.mark.parametrize("change", ["ended_at = now()", EXPIRY, FILTER])
async def test_ranges_are_void_when_their_rule_ends_or_changes(stage: Stage, change: str) -> None:
    actor, rule, news = await flood_under(stage, "hold")
    await create(actor, "hold", kind="unrelated")
    await overwrite(actor, f"UPDATE awa.rules SET {change} WHERE id = '{rule}'")
    assert await actor.claim_ids(2 * FLOOD) == news[SLOTS:]
    await stage.audit()


async def test_claims_without_rules_take_a_flood_that_was_passed(stage: Stage) -> None:
    actor, rule, news = await flood_under(stage, "hold")
    await overwrite(actor, f"UPDATE awa.rules SET ended_at = now() WHERE id = '{rule}'")
    assert await actor.claim_ids(2 * FLOOD) == news[SLOTS:]


async def test_ranges_are_void_when_a_limit_has_no_parked_job_left(stage: Stage) -> None:
    actor = await new_actor(stage)
    news = await actor.enqueue(FLOOD, kind="news")
    await create(actor, "limit", {"max_running": 1, "per": "kind"}, kind="news")
    first = await actor.claim(SLOTS)
    await rest(actor)
    parked = await held(actor)
    await actor.cancel(parked)
    await actor.finish(first)
    assert await actor.claim_ids(1) == [news[1 + len(parked)]]


async def test_job_that_a_limit_lets_through_starts_behind_its_flood(stage: Stage) -> None:
    actor = await new_actor(stage)
    news = await actor.enqueue(FLOOD, kind="news")
    await create(actor, "limit", {"max_running": 1}, kind="news")
    await actor.finish(await actor.claim(SLOTS))
    await rest(actor)
    assert await take_ids(actor, 1) == news[1:2]


async def test_limit_lets_nothing_through_while_its_flood_is_being_read(stage: Stage) -> None:
    actor = await new_actor(stage)
    await stage.rewrite([HURRIED])
    await actor.enqueue(FLOOD, kind="news")
    await create(actor, "limit", {"max_running": 1}, kind="news")
    await actor.finish(await actor.claim(SLOTS))
    claimed = await actor.claim_call(SLOTS)
    assert (claimed.jobs, claimed.throttle.again_s) == ([], 0)
    query = "SELECT count(*) FROM awa.rule_jobs WHERE outcome = 'let_through'"
    assert await actor.fetch(query) == (0,)


@pytest.mark.parametrize(("action", "is_swept"), [("limit", True), ("hold", False)])
async def test_only_a_limit_gets_parked_jobs_while_its_flood_is_being_read(
    stage: Stage, action: str, is_swept: bool
) -> None:
    actor = await new_actor(stage)
    await stage.rewrite([HURRIED])
    await actor.enqueue(FLOOD, kind="news")
    spec = {"max_running": 1, "per": "kind"} if action == "limit" else None
    await create(actor, action, spec, kind="news")
    for _ in range(2):
        await actor.claim(SLOTS)
    assert (len(await held(actor)) > 250) is is_swept


async def test_job_that_an_overruled_rule_matches_starts(stage: Stage) -> None:
    actor = await new_actor(stage)
    await actor.enqueue(FLOOD, kind="news")
    kept = await actor.enqueue(kind="news", tags=["stays"])
    await create(actor, "move_queue", {"queue": "default"}, tag="stays")
    await create(actor, "move_queue", {"queue": "slow"}, kind="news")
    assert await actor.claim_ids(SLOTS) == kept


async def test_job_that_no_longer_matches_starts_when_the_front_reaches_it(stage: Stage) -> None:
    actor, news = await passed_flood(stage)
    await overwrite(actor, f"UPDATE awa.ready_entries SET kind = 'k' WHERE job_id = {news[600]}")
    await actor.move(news[SLOTS:500], "slow")
    await review(actor)
    assert await take_ids(actor) == [news[600]]


async def test_edited_flood_starts_in_order_while_its_operation_runs(stage: Stage) -> None:
    actor, news = await passed_flood(stage)
    await overwrite(actor, f"UPDATE awa.ready_entries SET kind = 'k' WHERE job_id < {news[900]}")
    await review(actor)
    assert await take_ids(actor, FLOOD) == news[SLOTS:900]


@pytest.mark.lanes
async def test_late_job_inside_a_range_starts_at_once(stage: Stage) -> None:
    actor, producer = await new_actor(stage), await stage.actor()
    await actor.enqueue(FLOOD, kind="news")
    async with producer.conn.transaction():
        late = await producer.enqueue(kind="reset")
        await actor.enqueue(FLOOD, kind="news")
        behind = await actor.enqueue(kind="reset")
        await create(actor, "hold", kind="news")
        assert await actor.claim_ids(SLOTS) == behind
        await rest(actor)
    assert await actor.claim_ids(SLOTS) == late
    assert await take_ids(actor) == []
    await stage.audit()


async def test_job_that_commits_after_the_reading_starts_once(stage: Stage) -> None:
    actor, producer = await new_actor(stage), await stage.actor()
    await actor.enqueue(FLOOD, kind="news")
    await create(actor, "hold", kind="news")
    async with stage.until_end() as stopped, producer.conn.transaction():
        late = await producer.enqueue(kind="reset")
        await actor.enqueue(FLOOD, kind="news")
        behind = await actor.enqueue(kind="reset")
        claim = await stopped.enter_async_context(
            actor.stopped_at("rules.after_reading_ahead", actor.claim_ids(SLOTS))
        )
    await review(actor)
    assert sorted(claim.result() + await take_ids(actor)) == late + behind
    await stage.audit()


async def test_job_that_is_held_after_the_reading_doesnt_start(stage: Stage) -> None:
    actor, _ = await passed_flood(stage)
    operator = await stage.actor()
    resets = await actor.enqueue(2, kind="reset")
    async with actor.stopped_at("rules.after_reading_ahead", actor.claim_ids(SLOTS)) as claim:
        await create(operator, "hold", kind="reset")
    assert claim.result() == []
    assert (await held(actor))[-2:] == resets


async def test_held_job_that_arrives_after_the_reading_isnt_parked(stage: Stage) -> None:
    actor, _, news = await flood_under(stage, "hold")
    producer = await stage.actor()
    async with actor.stopped_at("rules.after_reading_ahead", actor.claim_ids(SLOTS)):
        await producer.enqueue(tags=["bulk"])
    assert await held(actor) == news[:SLOTS]


async def test_claim_doesnt_wait_for_another_one_that_is_reading(stage: Stage) -> None:
    actor, _ = await passed_flood(stage)
    second = await stage.actor()
    await second.conn.execute("SET lock_timeout = '5 s'")
    resets = await actor.enqueue(2, kind="reset")
    async with actor.conn.transaction():
        assert await actor.claim_ids(1) == resets[:1]
        claimed = await second.claim_call()
        assert (claimed.jobs, claimed.locked) == ([], True)
    assert await second.claim_ids() == resets[1:]


async def test_claim_reads_on_behind_locked_jobs(stage: Stage) -> None:
    actor, _ = await passed_flood(stage)
    mover = await stage.actor()
    resets = await actor.enqueue(100, kind="reset")
    async with mover.rolled_back():
        await mover.lock(resets[:90])
        assert await actor.claim_ids(2) == resets[90:92]
    assert await actor.claim_ids(2) == resets[:2]


async def test_flood_starts_when_its_operation_is_stopped_after_a_rollback(stage: Stage) -> None:
    actor, news = await passed_flood(stage)
    mover = await stage.actor()
    async with mover.rolled_back():
        await mover.relocate(await mover.lock(news[:300]), "slow")
        await review(actor)
        assert await take_ids(actor) == []
    (operation,) = await actor.fetch("SELECT id FROM awa.batch_operations")
    await control.cancel(actor.conn, operation)
    await run_operations(stage, actor)
    await serve(actor)
    assert await take_ids(actor, 2 * FLOOD) == news[SLOTS:] + news[:SLOTS]
    await stage.audit()


@pytest.mark.parametrize("how", SLOWDOWNS)
async def test_claims_park_the_flood_of_a_slow_operation(stage: Stage, how: str) -> None:
    actor, news = await passed_flood(stage)
    await overwrite(actor, f"UPDATE awa.batch_operations SET {SLOWDOWNS[how]}")
    await review(actor)
    assert await take_ids(actor) == []
    assert await held(actor) == news


async def test_claims_park_the_flood_of_a_frozen_operation(stage: Stage) -> None:
    actor, news = await passed_flood(stage)
    await control.hold_all(actor.conn)
    await review(actor)
    assert await take_ids(actor) == []
    assert await held(actor) == news


async def test_sweep_leaves_a_flood_to_its_operation(stage: Stage) -> None:
    actor, news = await passed_flood(stage)
    resets = await actor.enqueue(2, kind="reset")
    await create(actor, "hold", kind="reset")
    await serve(actor)
    assert await held(actor) == news[:SLOTS] + resets


@pytest.mark.lanes
async def test_claims_wait_for_the_front_once_there_are_many_ranges(stage: Stage) -> None:
    actor = await new_actor(stage)
    await stage.rewrite([Rewrite(RANGES, "ranges_max constant int := 500", "ranges_max int := 5")])
    runs, resets = [], []
    for _ in range(8):
        runs.append(await actor.enqueue(200, kind="news"))
        resets += await actor.enqueue(kind="reset")
    await start_move(stage, actor)
    assert await take_ids(actor, SLOTS) == resets[:5]
    assert await ranges(actor) == 5
    await actor.move(runs[0] + runs[1], "slow")
    await review(actor)
    assert await take_ids(actor, SLOTS) == resets[5:7]


async def test_claim_behind_a_known_flood_reads_few_rows(stage: Stage) -> None:
    actor, _ = await passed_flood(stage)
    await rest(actor)
    resets = await actor.enqueue(kind="reset")
    async with counted(actor.conn) as work:
        assert await actor.claim_ids(SLOTS) == resets
    assert work.rows < 500


async def test_spread_paces_the_jobs_that_claims_have_passed(stage: Stage) -> None:
    actor, rule, _ = await flood_under(stage, "hold")
    await end(actor, rule, spread_seconds=86_400)
    await serve(actor)
    assert len(await take(actor, FLOOD)) <= 2


@pytest.mark.lanes
async def test_passed_jobs_survive_the_pruning_of_their_slot(stage: Stage) -> None:
    actor, rule, news = await flood_under(stage, "hold")
    await actor.rotate()
    assert await actor.prune(carry_limit=2 * FLOOD) == "pruned"
    resets = await actor.enqueue(kind="reset")
    assert await actor.claim_ids() == resets
    await end(actor, rule)
    assert sorted(await take_ids(actor, 2 * FLOOD)) == news


@pytest.mark.lanes
async def test_leader_drops_passed_jobs_that_have_left_a_paused_queue(stage: Stage) -> None:
    actor, _ = await passed_flood(stage)
    await actor.pause()
    await run_operations(stage, actor)
    assert await actor.advance() == 1
    query = "SELECT owed::text FROM awa.lane_heads WHERE queue = 'default'"
    assert await actor.fetch(query) == ("{}",)


@pytest.mark.lanes
async def test_wrong_ranges_dont_move_the_cursor_past_future_jobs(stage: Stage) -> None:
    actor, _, _ = await flood_under(stage, "hold")
    await actor.conn.execute("UPDATE awa.held_ranges SET seqs = seqs + '{[900000,900001)}'")
    await actor.claim()
    query = "SELECT max(cursor) <= pg_sequence_last_value('awa.job_positions') + 1"
    assert await actor.fetch(f"{query} FROM awa.lane_heads") == (True,)


@pytest.mark.parametrize(
    ("action", "spec"),
    [("set_priority", {"priority": 1}), ("move_queue", {"queue": "default", "priority": 1})],
)
async def test_claims_do_not_pass_a_flood_whose_priority_a_rule_raises(stage, action, spec):
    actor = await new_actor(stage)
    resets = await actor.enqueue(FLOOD, kind="reset")
    await actor.enqueue(SLOTS, kind="news")
    await create(actor, action, spec, kind="reset")
    assert await take_ids(actor, SLOTS) == resets[:SLOTS]
