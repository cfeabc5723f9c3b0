"""Guards of moving a cursor without a claim."""

from tests.concurrency import test_advance
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

FILE = "lanes/advance_cursors"

MUTATIONS = (
    Mutation(
        "a cursor is moved only with the lane's lock",
        (
            Rewrite(
                FILE,
                "IF NOT awa.take_lock(awa.lane_lock(), p_lane) THEN RETURN false; END IF;",
                "",
            ),
        ),
        test_advance.test_cursor_of_a_lane_is_not_moved_during_a_claim,
    ),
    Mutation(
        "the lane's lock is held until the cursor has moved",
        (
            Rewrite(
                FILE,
                "IF NOT awa.take_lock(awa.lane_lock(), p_lane) THEN RETURN false; END IF;",
                "IF NOT pg_try_advisory_lock(awa.lane_lock(), p_lane) THEN RETURN false; END IF;"
                " PERFORM pg_advisory_unlock(awa.lane_lock(), p_lane);",
            ),
        ),
        test_advance.test_claimers_skip_a_lane_while_its_cursor_is_moved,
    ),
    Mutation(
        "the new head of a moved cursor keeps the pending positions",
        (Rewrite(FILE, "pending := head.owed;", "pending := '{}';"),),
        test_advance.test_pending_positions_stay_pending_when_the_cursor_is_moved,
    ),
    Mutation(
        "late jobs become pending in the new head of a moved cursor",
        (Rewrite(FILE, "IF head.seen IS NOT NULL THEN", "IF false THEN"),),
        test_advance.test_late_jobs_become_pending_when_the_cursor_is_moved,
    ),
    Mutation(
        "the new head stores the snapshot from before the cursor moved",
        (Rewrite(FILE, "'{}', head.snap, pending);", "'{}', pg_current_snapshot(), pending);"),),
        test_advance.test_job_committed_after_the_cursor_was_moved_is_late,
    ),
    Mutation(
        "a cursor passes only tombstoned positions",
        (
            Rewrite(
                FILE,
                "EXIT WHEN dead_to IS NULL OR dead_to < next_seq;",
                "dead_to := greatest(dead_to, next_seq);",
            ),
        ),
        test_advance.test_cursor_does_not_pass_a_job_whose_move_rolls_back,
    ),
)
