"""Guards of changes to waiting jobs: move, cancel and promotion."""

from tests.concurrency import (
    test_cancel_and_move,
    test_claim_and_move,
    test_inverse_moves,
    test_promotion_and_move,
)
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

STILL_WAITING = """ FROM awa.still_waiting(locked.ids, locked.lanes, locked.seqs,
                                            locked.slots, locked.txids) w,
                                 unnest(w.ids, w.lanes, w.seqs, w.slots) u;
"""

NOT_ASKED_AGAIN = """ FROM unnest(locked.ids, locked.lanes, locked.seqs, locked.slots) u;
"""

LOCK_NEWEST = "r.lane_seq + 0 = n.newest\n"

LOCK_NEWEST_WAITING = (
    "r.lane_seq + 0 = n.newest AND r.lane_seq IN (SELECT j.lane_seq FROM awa.waiting_jobs j)\n"
)

MUTATIONS = (
    Mutation(
        "a move reads the head in a new statement after its locks",
        (
            Rewrite("changing/lock_waiting", STILL_WAITING, NOT_ASKED_AGAIN),
            Rewrite("changing/lock_waiting", LOCK_NEWEST, LOCK_NEWEST_WAITING),
        ),
        test_claim_and_move.test_claim_wins_between_the_snapshot_and_the_lock_of_a_move,
    ),
    Mutation(
        "a move reads tombstones in a new statement after its locks",
        (
            Rewrite("changing/lock_waiting", STILL_WAITING, NOT_ASKED_AGAIN),
            Rewrite("changing/lock_waiting", LOCK_NEWEST, LOCK_NEWEST_WAITING),
        ),
        test_inverse_moves.test_move_wins_between_the_snapshot_and_the_lock_of_another_move,
    ),
    Mutation(
        "a cancel reads tombstones in a new statement after its locks",
        (
            Rewrite("changing/lock_waiting", STILL_WAITING, NOT_ASKED_AGAIN),
            Rewrite("changing/lock_waiting", LOCK_NEWEST, LOCK_NEWEST_WAITING),
        ),
        test_cancel_and_move.test_move_wins_between_the_snapshot_and_the_lock_of_a_cancel,
    ),
    Mutation(
        "pending jobs count as unclaimed",
        (Rewrite("lanes/still_waiting", "OR r.lane_seq <@ h.owed\n", "\n"),),
        test_cancel_and_move.test_job_with_a_pending_position_can_be_cancelled,
    ),
    Mutation(
        "late jobs count as unclaimed",
        (
            Rewrite(
                "lanes/still_waiting", "AND NOT pg_visible_in_snapshot(r.txid, h.seen)", "AND false"
            ),
        ),
        test_cancel_and_move.test_late_job_can_be_cancelled,
    ),
    Mutation(
        "deferred rows are locked before those in lanes",
        (
            Rewrite(
                "changing/lock_waiting",
                "              FROM (SELECT unnest(p_ids) AS id EXCEPT SELECT unnest(deferred)) "
                "u\n",
                "              FROM (SELECT unnest(p_ids) AS id EXCEPT SELECT unnest(deferred) "
                "LIMIT 0) u\n",
            ),
        ),
        test_promotion_and_move.test_move_finds_a_job_that_was_promoted_while_it_searched,
    ),
)
