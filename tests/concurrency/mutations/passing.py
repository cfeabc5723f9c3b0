"""Guards of the shortcuts with which claims pass tombstones and the floods of operations."""

from functools import partial

from psycopg.errors import InvalidRowCountInLimitClause

from tests.concurrency import test_claim_tombstones as tombstones
from tests.concurrency import test_held_floods as floods
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

STEPS = "lanes/claim_steps"
HOLDS = "rules/operation_holds"
FULL_SPEED = {
    "paused": "AND operation.state IN ('scanning', 'running')",
    "limited": "AND operation.max_rows_per_second IS NULL",
    "throttled": "AND operation.throttle IS NULL",
    "behind another": "AND operation.waits_for IS NULL",
    "waiting": "AND (operation.wait_until > now_) IS NOT TRUE",
    "on trial": "AND (operation.trial ->> 'state' IN ('passed', 'overridden')) IS NOT FALSE",
    "without a leader": "AND abs(extract(epoch FROM now_ - operation.updated_at)) < step_max_s",
}
ANOTHER_QUEUE = floods.test_jobs_dont_wait_for_an_operation_that_mostly_changes_another_queue

MUTATIONS = (
    Mutation(
        "a small window doesn't end the search",
        (Rewrite(STEPS, "o_end := NULL;", ""),),
        tombstones.test_claim_continues_behind_locked_jobs_in_a_lane_with_tombstones,
    ),
    Mutation(
        "a window grows until it has enough jobs",
        (Rewrite(STEPS, "AND window_rows - awa.positions_in(o_dead) >= p_limit", ""),),
        tombstones.test_claim_is_full_although_most_jobs_have_left,
    ),
    Mutation(
        "locked rows of earlier pages stay pending",
        (Rewrite(STEPS, "not_locked := not_locked +", "not_locked :="),),
        tombstones.test_locked_jobs_of_every_page_of_tombstones_stay_pending,
    ),
    Mutation(
        "the pages of pending rows share the claim's limit",
        (Rewrite(STEPS, "LIMIT p_limit - o_count", "LIMIT p_limit"),),
        tombstones.test_locked_jobs_of_every_page_of_tombstones_stay_pending,
        InvalidRowCountInLimitClause,
    ),
    Mutation(
        "the tombstones of pending rows are read in pages",
        (Rewrite(STEPS, "OFFSET page_tombstones LIMIT 1", "LIMIT 0"),),
        tombstones.test_claim_reads_few_tombstones_of_a_pending_backlog,
    ),
    Mutation(
        "a claim that stops early with some jobs returns a note",
        (Rewrite("lanes/claim_lane", "awa.positions_in(o_seqs) < o_jobs);", "isempty(o_seqs));"),),
        tombstones.test_claim_that_loses_some_jobs_asks_for_another_claim,
    ),
    *(
        Mutation(
            f"claims don't wait for an operation that is {how}",
            (Rewrite(HOLDS, condition, ""),),
            partial(floods.test_jobs_dont_wait_behind_the_flood_of_a_slow_operation, how=how),
        )
        for how, condition in FULL_SPEED.items()
    ),
    Mutation(
        "claims don't wait for an operation that is frozen",
        (Rewrite(HOLDS, "switch.released_at IS NULL", "false"),),
        floods.test_jobs_dont_wait_behind_the_flood_of_a_frozen_operation,
    ),
    Mutation(
        "a claim that leaves a flood tells the worker when to return",
        (Rewrite("rules/claim_under_rules", "lane_again_s := flood_wait_s;", ""),),
        partial(floods.test_claim_leaves_a_flood_to_its_operation, state="running"),
    ),
    Mutation(
        "a flood has no other job at its front",
        (Rewrite(HOLDS, "AND awa.are_all_held(p_lane.lane_id, front.seqs, p_holds)", ""),),
        floods.test_job_near_the_front_of_a_flood_starts_at_once,
    ),
    Mutation(
        "a flood has no other job in its sample",
        (Rewrite(HOLDS, "AND awa.are_all_held(p_lane.lane_id, sample.seqs, p_holds)", ""),),
        partial(ANOTHER_QUEUE, jobs_behind=400),
    ),
    Mutation(
        "a flood reaches the end of its sample",
        (Rewrite(HOLDS, "sample.jobs = sample_jobs", "true"),),
        partial(ANOTHER_QUEUE, jobs_behind=1),
    ),
    Mutation(
        "a few jobs are no flood",
        (Rewrite(HOLDS, "front.walked < front_rows OR", ""),),
        floods.test_few_held_jobs_are_parked,
    ),
    Mutation(
        "the confirmed jobs count as left during the scan",
        (Rewrite(HOLDS, "operation.confirmed,", ""),),
        floods.test_jobs_dont_wait_for_the_scan_of_a_much_larger_selection,
    ),
    Mutation(
        "the shards of a queue share its flood",
        (Rewrite(HOLDS, "settings.enqueue_shards", "1"),),
        floods.test_claim_leaves_a_flood_in_many_shards_to_its_operation,
    ),
    Mutation(
        "only a lane without starting jobs is searched for a flood",
        (Rewrite(HOLDS, "awa.head_has_jobs(p_lane.lane_id)", "false"),),
        floods.test_lane_whose_jobs_are_starting_is_not_searched_for_a_flood,
    ),
    Mutation(
        "the sweep ignores the holds of fast operations",
        (Rewrite("rules/sweep", ", p_ignored => fast_holds", ""),),
        floods.test_sweep_leaves_a_flood_to_its_operation,
    ),
)
