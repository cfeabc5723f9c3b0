"""The holds of many waiting operations don't slow down the work on other jobs."""

from awa.core.query.ties import columns_of

SUBMIT = """SELECT count(awa.submit_batch_operation('cancel', jsonb_build_object('ids', ARRAY[id]),
                                                    '{}')) FROM unnest(%s::bigint[]) id"""
FETCHED = """SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables
              WHERE relid = 'awa.rules'::regclass"""
HOLDS = 300


async def rules_read(world, query):
    async with world.conn.transaction():
        (before,) = await world.fetch(FETCHED)
        await world.fetch(query)
        return (await world.fetch(FETCHED))[0] - before


async def test_only_the_holds_of_the_given_jobs_are_evaluated(world):
    held = await world.enqueue(HOLDS)
    free = await world.enqueue(queue="other")
    await world.fetch(SUBMIT, held)
    await world.conn.execute("ANALYZE awa.rules")
    match = """SELECT count(m.job_id) FROM awa.lanes l, awa.match_rules(l.lane_id, '{[0,9)}', NULL) m
                WHERE l.queue = 'other'"""
    assert await rules_read(world, match) < 2 * HOLDS
    of_job = f"""SELECT count(*) FROM awa.jobs j, awa.rules_of_job({columns_of("j")})
                  WHERE j.id = {free[0]}"""
    assert await rules_read(world, of_job) < HOLDS
    assert await world.claim_ids(queue="other") == free
    assert await world.claim_ids() == []
