"""Guards of the shortcuts with which claims pass tombstones and floods of held jobs."""

from functools import partial

from psycopg.errors import InvalidRowCountInLimitClause, LockNotAvailable, UntranslatableCharacter

from tests.concurrency import test_claim_tombstones as tombstones
from tests.concurrency import test_held_floods as floods
from tests.concurrency import test_job_groups as groups
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

STEPS = "lanes/claim_steps"
HOLDS = "rules/operation_holds"
RANGES = "rules/held_ranges"
PAGES = "rules/held_pages"
GROUPS = "rules/job_groups"
CLAIM = "rules/claim_under_rules"
FULL_SPEED = {
    "paused": "AND operation.state IN ('scanning', 'running')",
    "limited": "AND operation.max_rows_per_second IS NULL",
    "throttled": "AND operation.throttle IS NULL",
    "behind another": "AND operation.waits_for IS NULL",
    "waiting": "AND (operation.wait_until > now_) IS NOT TRUE",
    "on trial": "AND (operation.trial ->> 'state' IN ('passed', 'overridden')) IS NOT FALSE",
    "without a leader": "AND abs(extract(epoch FROM now_ - operation.updated_at)) < step_max_s",
}

MUTATIONS = (
    Mutation(
        "jobs that a rule makes more urgent aren't passed",
        (
            Rewrite(
                PAGES,
                "AND NOT awa.raises_priority(holder.rule_id,",
                "AND NOT awa.raises_priority(NULL,",
            ),
        ),
        partial(
            floods.test_claims_do_not_pass_a_flood_whose_priority_a_rule_raises,
            action="set_priority",
            spec={"priority": 1},
        ),
    ),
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
            f"claims park the flood of an operation that is {how}",
            (Rewrite(HOLDS, condition, ""),),
            partial(floods.test_claims_park_the_flood_of_a_slow_operation, how=how),
        )
        for how, condition in FULL_SPEED.items()
    ),
    Mutation(
        "claims park the flood of an operation that is frozen",
        (Rewrite(HOLDS, "switch.released_at IS NULL", "false"),),
        floods.test_claims_park_the_flood_of_a_frozen_operation,
    ),
    Mutation(
        "the sweep ignores the holds of fast operations",
        (Rewrite("rules/sweep", ", p_ignored => ignored_holds", ""),),
        floods.test_sweep_leaves_a_flood_to_its_operation,
    ),
    Mutation(
        "a review ignores the holds of fast operations",
        (Rewrite(RANGES, "awa.holds_at_full_speed(p_lane.queue)", "NULL"),),
        partial(floods.test_claims_leave_a_flood_to_its_operation, state="running"),
    ),
    Mutation(
        "a claim that passes a flood tells the worker when to return",
        (Rewrite(CLAIM, "claimable.again_s", "NULL"),),
        partial(floods.test_claims_leave_a_flood_to_its_operation, state="running"),
    ),
    Mutation(
        "passed jobs stay pending",
        (Rewrite("lanes/claim_lane", "+ (pending - p_among)", ""),),
        floods.test_claims_without_rules_take_a_flood_that_was_passed,
    ),
    Mutation(
        "the cursor passes only assigned positions",
        (Rewrite("lanes/claim_lane", "0), last_assigned + 1))", "0)))"),),
        floods.test_wrong_ranges_dont_move_the_cursor_past_future_jobs,
    ),
    Mutation(
        "a claim among given positions takes no new job",
        (Rewrite("lanes/claim_lane", "window_end := window_start;", ""),),
        floods.test_held_job_that_arrives_after_the_reading_isnt_parked,
    ),
    Mutation(
        "rules apply to the jobs between the ranges",
        (Rewrite(CLAIM, "p_ruled => true", "p_ruled => claimable.among IS NULL"),),
        floods.test_job_that_is_held_after_the_reading_doesnt_start,
    ),
    Mutation(
        "only the claim that has the lane writes its ranges",
        (Rewrite(RANGES, "NOT awa.take_lock(awa.lane_lock(), p_lane.lane_id)", "false"),),
        floods.test_claim_doesnt_wait_for_another_one_that_is_reading,
        LockNotAvailable,
    ),
    Mutation(
        "ranges end with their rule",
        (Rewrite(PAGES, "FROM awa.active_rules active", "FROM awa.rules active"),),
        partial(floods.test_ranges_are_void_when_their_rule_ends_or_changes, change=floods.EXPIRY),
    ),
    Mutation(
        "ranges end with their rule's filter",
        (Rewrite(PAGES, "|| rule.filter::text", ""),),
        partial(floods.test_ranges_are_void_when_their_rule_ends_or_changes, change=floods.FILTER),
    ),
    Mutation(
        "ranges end when their breaker closes",
        (Rewrite(PAGES, "AND tracked.state <> 'closed'", ""),),
        floods.test_open_breaker_is_passed_until_it_closes,
    ),
    Mutation(
        "ranges end when their limit has no parked job",
        (Rewrite(PAGES, "WHEN traits.admits THEN", "WHEN false THEN"),),
        floods.test_ranges_are_void_when_a_limit_has_no_parked_job_left,
    ),
    Mutation(
        "late jobs leave the ranges",
        (Rewrite(RANGES, "held.seen, snapshot)", "snapshot, snapshot)"),),
        floods.test_late_job_inside_a_range_starts_at_once,
    ),
    Mutation(
        "a review removes the jobs that aren't held",
        (Rewrite(RANGES, "front.ranges *", "p_held.seqs *"),),
        floods.test_job_that_no_longer_matches_starts_when_the_front_reaches_it,
    ),
    Mutation(
        "reviews go on while they free jobs",
        (Rewrite(RANGES, "AND front.others = 0 AND front.first_held IS NOT NULL", ""),),
        floods.test_edited_flood_starts_in_order_while_its_operation_runs,
    ),
    Mutation(
        "reviews go on while they sweep jobs",
        (Rewrite(RANGES, "NOT swept.has_removed AND", ""),),
        floods.test_claims_park_the_flood_of_a_frozen_operation,
    ),
    Mutation(
        "the number of ranges is limited",
        (Rewrite(RANGES, "OFFSET ranges_max LIMIT 1", "LIMIT 0"),),
        floods.test_claims_wait_for_the_front_once_there_are_many_ranges,
    ),
    Mutation(
        "gaps between other jobs don't become ranges",
        (Rewrite(PAGES, "WHERE upper(piece) > first_held AND EXISTS", "WHERE true OR EXISTS"),),
        floods.test_floods_in_shards_and_among_other_queues_are_one_range_each,
    ),
    Mutation(
        "a few jobs are no flood",
        (Rewrite(PAGES, "flood_min_jobs constant int := 250", "flood_min_jobs int := 1"),),
        floods.test_few_held_jobs_are_parked,
    ),
    Mutation(
        "jobs are grouped only if the filters can't tell them apart",
        (Rewrite(GROUPS, "bool_or(name IS NULL)", "false"),),
        partial(
            floods.test_jobs_that_differ_only_in_other_fields_keep_their_order,
            search={"args_contains": {"n": 1}},
        ),
    ),
    Mutation(
        "jobs with other values form another group",
        (Rewrite(PAGES, "tags, value_texts,", "tags,"),),
        partial(groups.test_other_tenants_start_in_order_among_a_flood, field="args_in"),
    ),
    Mutation(
        "an escape that PostgreSQL can't read doesn't stop a claim",
        (Rewrite(GROUPS, "(awa.readable_args(p_args) #> p_path)", "(p_args #> p_path)"),),
        partial(groups.test_jobs_with_equal_values_are_evaluated_once, name="argument"),
        database_error=UntranslatableCharacter,
    ),
    Mutation(
        "large arguments aren't grouped",
        (Rewrite(GROUPS, "THEN 'at ' || p_seq::text", "THEN (p_args #> p_path)::text"),),
        groups.test_large_arguments_are_evaluated_for_each_job,
    ),
    Mutation(
        "a compensation isn't grouped by its values",
        (Rewrite(GROUPS, "p_metadata ? '_awa_compensates'", "false"),),
        groups.test_compensation_is_not_grouped_with_jobs_that_are_cancelled,
    ),
    Mutation(
        "a job that an operation has reached isn't grouped by its values",
        (Rewrite(GROUPS, "p_holds IS NOT NULL", "false"),),
        groups.test_job_that_an_operation_has_reached_leaves_its_group,
    ),
    Mutation(
        "jobs beyond an operation's hold form another group",
        (Rewrite(PAGES, "width_bucket(job_id, hold_ends),", ""),),
        floods.test_newer_jobs_start_although_the_hold_has_their_kind,
    ),
    Mutation(
        "a job that was let through isn't held",
        (Rewrite(PAGES, "WHEN lane_seq = job_id THEN true", "WHEN true THEN true"),),
        floods.test_job_that_a_limit_lets_through_starts_behind_its_flood,
    ),
    Mutation(
        "an overruled rule holds nothing",
        (Rewrite(PAGES, "FROM matches WHERE is_done)", "FROM matches WHERE false)"),),
        floods.test_job_that_an_overruled_rule_matches_starts,
    ),
    Mutation(
        "a limit lets nothing through while its flood is being read",
        (Rewrite(CLAIM, "EXIT WHEN progress.is_reading AND limit_holds_jobs;", ""),),
        floods.test_limit_lets_nothing_through_while_its_flood_is_being_read,
    ),
    Mutation(
        "a limit keeps parked jobs while its flood is being read",
        (Rewrite(RANGES, "rule.action = 'limit'", "false"),),
        partial(
            floods.test_only_a_limit_gets_parked_jobs_while_its_flood_is_being_read,
            action="limit",
            is_swept=True,
        ),
    ),
    Mutation(
        "a claim reads on behind locked jobs",
        (Rewrite(CLAIM, "EXIT WHEN claimable.next_seq IS NULL OR p_wanted = 0;", "EXIT;"),),
        floods.test_claim_reads_on_behind_locked_jobs,
    ),
    Mutation(
        "the leader drops pending positions whose jobs have left",
        (Rewrite("lanes/advance_cursors", "awa.behind_tombstones(p_lane, pending)", "pending"),),
        floods.test_leader_drops_passed_jobs_that_have_left_a_paused_queue,
    ),
)
