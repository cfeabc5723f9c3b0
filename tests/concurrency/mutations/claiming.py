"""Guards of claims: row locks, tombstones, pending positions and the head of the lane."""

from psycopg.errors import DeadlockDetected, LockNotAvailable, QueryCanceled

from tests.concurrency import (
    test_claim_and_move,
    test_claim_heads,
)
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

READ_TOMBSTONES = "o_seqs := o_seqs - awa.tombstones_within(p_lane, o_seqs);"

TRY_LANE = """IF NOT (CASE WHEN p_may_bypass THEN awa.take_lock(awa.lane_lock(), p_lane)
    ELSE awa.try_lane(p_lane) END) THEN o_jobs := 0; RETURN; END IF;"""

NO_EARLY_LOCK = Rewrite("claiming/claim", "awa.try_lane((plan.lanes[1]).lane_id)", "true")

BEFORE_SNAPSHOT = "    PERFORM awa.pause_point('claim.before_snapshot');\n"

AFTER_SNAPSHOT = "IF has_pause_points THEN PERFORM awa.pause_point('claim.after_snapshot'); END IF;"

MUTATIONS = (
    Mutation(
        "a claim writes a row for each slot of its new jobs",
        (Rewrite("lanes/claim_lane", "min(job.slot) = max(job.slot) AND", ""),),
        test_claim_heads.test_claim_returns_the_jobs_of_two_slots,
    ),
    Mutation(
        "a claim writes a row for each slot of its pending jobs",
        (Rewrite("lanes/claim_lane", "o_slot := NULL;", ""),),
        test_claim_heads.test_claim_returns_a_pending_job_and_a_new_one_of_another_slot,
    ),
    Mutation(
        "a claim reads tombstones after locking new rows",
        (
            Rewrite(
                "lanes/claim_lane",
                READ_TOMBSTONES,
                "o_seqs := o_seqs - awa.tombstones_within(p_lane, o_seqs)"
                " * int8multirange(int8range(NULL, old_cursor));",
            ),
        ),
        test_claim_and_move.test_move_wins_between_the_snapshot_and_the_lock_of_a_claim,
    ),
    Mutation(
        "a claim reads tombstones after locking pending rows",
        (
            Rewrite(
                "lanes/claim_lane",
                READ_TOMBSTONES,
                "o_seqs := o_seqs - awa.tombstones_within(p_lane, o_seqs)"
                " * (int8multirange(int8range(NULL, NULL)) - old_pending);",
            ),
        ),
        test_claim_and_move.test_move_of_a_pending_job_wins_between_the_snapshot_and_the_lock_of_a_claim,
    ),
    Mutation(
        "a claim reads tombstones after locking late rows",
        (
            Rewrite(
                "lanes/claim_lane",
                READ_TOMBSTONES,
                "o_seqs := o_seqs - awa.tombstones_within(p_lane, o_seqs)"
                " * (old_pending + int8multirange(int8range(old_cursor, NULL)));",
            ),
        ),
        test_claim_and_move.test_move_of_a_late_job_wins_between_the_snapshot_and_the_lock_of_a_claim,
    ),
    Mutation(
        "a claim skips new rows that others have locked",
        (
            Rewrite(
                "lanes/claim_lane",
                "LIMIT new_job_limit FOR UPDATE SKIP LOCKED",
                "LIMIT new_job_limit",
            ),
        ),
        test_claim_and_move.test_job_locked_by_a_move_is_not_claimed,
    ),
    Mutation(
        "a claim skips pending rows that others have locked",
        (
            Rewrite(
                "lanes/claim_steps",
                "ORDER BY r.lane_seq FOR UPDATE SKIP LOCKED) k",
                "ORDER BY r.lane_seq) k",
            ),
        ),
        test_claim_and_move.test_pending_job_locked_by_a_move_is_not_claimed,
    ),
    Mutation(
        "a claim locks the rows that it takes",
        (
            Rewrite(
                "lanes/claim_lane",
                "LIMIT new_job_limit FOR UPDATE SKIP LOCKED",
                "LIMIT new_job_limit",
            ),
        ),
        test_claim_and_move.test_claimed_job_is_not_moved,
    ),
    Mutation(
        "a skipped locked row becomes pending",
        (Rewrite("lanes/claim_steps", "RETURN visible - p_taken", "RETURN visible - visible"),),
        test_claim_and_move.test_job_is_claimed_next_if_its_move_rolls_back,
    ),
    Mutation(
        "a locked pending row stays pending",
        (Rewrite("lanes/claim_steps", "IF isempty(not_locked) THEN RETURN; END IF;", "RETURN;"),),
        test_claim_and_move.test_pending_job_that_is_locked_again_stays_pending,
    ),
    Mutation(
        "pending rows beyond the claim's limit stay pending",
        (
            Rewrite(
                "lanes/claim_steps",
                "o_left := p_due * int8multirange(int8range(examined, NULL));",
                "o_left := '{}';",
            ),
        ),
        test_claim_and_move.test_pending_job_beyond_the_claim_limit_stays_pending,
    ),
    Mutation(
        "locked rows become pending even if the claim takes no job",
        (
            Rewrite(
                "lanes/claim_lane",
                "IF new_cursor - window_start <> o_jobs THEN",
                "IF new_cursor - window_start <> o_jobs AND o_jobs > 0 THEN",
            ),
        ),
        test_claim_and_move.test_locked_job_stays_pending_when_the_head_of_an_idle_lane_is_renewed,
    ),
    Mutation(
        "a claim locks the lane before reading its head",
        (
            NO_EARLY_LOCK,
            Rewrite("lanes/claim_lane", TRY_LANE, ""),
            Rewrite(
                "lanes/claim_lane",
                AFTER_SNAPSHOT,
                f"{AFTER_SNAPSHOT} {TRY_LANE}",
            ),
        ),
        test_claim_heads.test_claim_skips_a_lane_that_another_claim_has_locked,
    ),
    Mutation(
        "a claim reads the head in a new statement after locking the lane",
        (
            NO_EARLY_LOCK,
            Rewrite("lanes/claim_lane", TRY_LANE, ""),
            Rewrite("lanes/claim_lane", BEFORE_SNAPSHOT, ""),
            Rewrite("lanes/claim_lane", "alone boolean;", "alone boolean; is_free boolean;"),
            Rewrite("lanes/claim_lane", "INTO old_cursor,", ", free.lane INTO old_cursor,"),
            Rewrite(
                "lanes/claim_lane",
                "o_diverted FROM awa.ring",
                "o_diverted, is_free FROM awa.ring CROSS JOIN (SELECT"
                " length(awa.pause_point('claim.before_snapshot')::text),"
                " awa.take_lock(awa.lane_lock(), p_lane) AS lane OFFSET 0) free\n",
            ),
            Rewrite(
                "lanes/claim_lane",
                AFTER_SNAPSHOT,
                "IF NOT is_free THEN o_jobs := 0; RETURN; END IF;",
            ),
        ),
        test_claim_heads.test_head_is_read_in_a_later_statement_than_the_lanes_lock,
    ),
    Mutation(
        "a claim waits if all lanes are locked",
        (NO_EARLY_LOCK,),
        test_claim_heads.test_claim_waits_if_all_lanes_are_locked,
    ),
    Mutation(
        "a claim waits only if no lane is free",
        (Rewrite("claiming/claim", "IF awa.try_lane(candidate.lane_id) THEN", "IF false THEN"),),
        test_claim_heads.test_claim_does_not_wait_if_a_lane_is_free,
    ),
    Mutation(
        "a claim of a limited queue doesn't wait for a lane",
        (Rewrite("claiming/claim", "NOT (is_limited OR", "NOT ("),),
        test_claim_heads.test_claim_of_a_limited_queue_does_not_wait_for_a_lane,
    ),
    Mutation(
        "a claim doesn't wait for a bypassed lock",
        (Rewrite("claiming/claim", "OR plan.may_bypass OR", "OR"),),
        test_claim_heads.test_claim_does_not_wait_for_a_lock_that_it_bypasses,
    ),
    Mutation(
        "the wait for a lane is limited",
        (Rewrite("claiming/claim", "SET lock_timeout = '10ms'", ""),),
        test_claim_heads.test_claim_stops_waiting_for_a_stuck_lane,
        database_error=QueryCanceled,
    ),
    Mutation(
        "a claim continues after its wait has timed out",
        (Rewrite("claiming/claim", "lock_not_available OR", ""),),
        test_claim_heads.test_claim_stops_waiting_for_a_stuck_lane,
        database_error=LockNotAvailable,
    ),
    Mutation(
        "a claim continues after its wait has deadlocked",
        (Rewrite("claiming/claim", "OR deadlock_detected", ""),),
        test_claim_heads.test_claim_skips_a_lane_if_its_wait_would_deadlock,
        database_error=DeadlockDetected,
    ),
    Mutation(
        "the cursor stops before open enqueues",
        (Rewrite("lanes/claim_lane", "(o_jobs > 0 OR new_job_limit < p_limit)", "false"),),
        test_claim_heads.test_cursor_stops_before_an_enqueue_that_has_not_committed,
    ),
    Mutation(
        "the cursor of an idle lane passes the positions of other lanes",
        (Rewrite("lanes/claim_lane", "(o_jobs > 0 OR new_job_limit < p_limit)", "true"),),
        test_claim_heads.test_cursor_never_passes_positions_that_are_not_yet_assigned,
    ),
    Mutation(
        "the cursor passes the tombstones of its window",
        (Rewrite("lanes/claim_lane", "AND tombstoned IS NULL", ""),),
        test_claim_heads.test_cursor_passes_moved_jobs_after_the_last_claimed_one,
    ),
    Mutation(
        "the cursor passes all pending positions",
        (Rewrite("lanes/claim_lane", "AND isempty(pending) AND tombstoned", "AND tombstoned"),),
        test_claim_heads.test_cursor_passes_a_locked_job_after_the_last_claimed_one,
    ),
    Mutation(
        "a head without a gap is alone only if the previous one was",
        (Rewrite("lanes/claim_lane", "(old_was_alone AND new_cursor", "(new_cursor"),),
        test_claim_heads.test_job_is_late_after_claims_with_and_without_a_gap,
    ),
    Mutation(
        "a head stays alone only if it leaves no gap",
        (Rewrite("lanes/claim_lane", "AND new_cursor - old_cursor = o_jobs", ""),),
        test_claim_heads.test_job_is_late_after_claims_with_and_without_a_gap,
    ),
    Mutation(
        "a claim keeps its lane's kind of lock from being switched",
        (Rewrite("claiming/claim", "awa.rules, awa.bypassed_locks IN", "awa.rules IN"),),
        test_claim_heads.test_lanes_lock_is_not_taken_for_a_foreign_one,
    ),
    Mutation(
        "a claim notices a tombstone at its first position",
        (
            Rewrite(
                "lanes/claim_lane",
                "OR (SELECT tombstone.last_seq >= window_start",
                "OR (SELECT tombstone.last_seq > window_start",
            ),
        ),
        test_claim_and_move.test_move_of_the_job_at_the_cursor_wins_against_a_claim,
    ),
    Mutation(
        "a prune locks the lane before copying its head",
        (
            Rewrite(
                "lanes/prune",
                "PERFORM awa.take_lock(awa.lane_lock(), u.lane_id, true) "
                "FROM unnest(lanes[:heads_limit]) u(lane_id);",
                "",
            ),
        ),
        test_claim_heads.test_prune_does_not_carry_the_head_of_a_lane_during_a_claim,
    ),
)
