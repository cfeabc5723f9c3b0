"""Guards of the snapshot that decides a claim, of positions and of transaction ids."""

from tests.concurrency import (
    test_claim_heads,
    test_open_transactions,
)
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

SHOWN_BY_SNAPSHOT = (
    "(entry.lane_seq < txids_valid_from OR pg_visible_in_snapshot(entry.txid, claim_snapshot))"
)

BEFORE_TOMBSTONES = "PERFORM awa.pause_point('claim.before_tombstones');"

PAUSE_POINT = "CREATE OR REPLACE FUNCTION awa.pause_point(place text)"

MUTATIONS = (
    Mutation(
        "a claim is alone only if all older transactions have ended",
        (Rewrite("lanes/claim_lane", "xmin(claim_snapshot)", "xmax(claim_snapshot)"),),
        test_open_transactions.test_job_of_a_transaction_listed_as_running_is_late,
    ),
    Mutation(
        "a claim is alone only if it got its id after its snapshot",
        (Rewrite("lanes/claim_lane", "NOT had_txid AND", ""),),
        test_open_transactions.test_job_of_a_transaction_younger_than_the_claims_is_late,
    ),
    Mutation(
        "the deciding snapshot is taken before the row locks",
        (
            Rewrite(
                "lanes/claim_lane",
                BEFORE_TOMBSTONES,
                BEFORE_TOMBSTONES + " claim_snapshot := pg_current_snapshot();",
            ),
        ),
        test_open_transactions.test_job_committed_while_a_claim_holds_its_locks_is_late,
    ),
    Mutation(
        "only rows that the deciding snapshot shows are claimed",
        (
            Rewrite(
                "lanes/claim_lane",
                f"AND {SHOWN_BY_SNAPSHOT}",
                "",
            ),
        ),
        test_open_transactions.test_job_committed_after_the_claims_snapshot_is_claimed_once,
    ),
    Mutation(
        "late rows are determined with the deciding snapshot",
        (
            Rewrite(
                "lanes/claim_lane",
                "old_snapshot, claim_snapshot,",
                "old_snapshot, pg_current_snapshot(),",
            ),
            Rewrite(
                "lanes/claim_lane",
                "pending, p_limit, claim_snapshot,",
                "pending, p_limit, pg_current_snapshot(),",
            ),
        ),
        test_open_transactions.test_late_job_committed_after_the_claims_snapshot_is_claimed_once,
    ),
    Mutation(
        "late rows include those of transactions that the head's snapshot lists",
        (
            Rewrite(
                "lanes/claim_steps",
                "FROM unnest(ended_txids) e CROSS JOIN",
                "FROM unnest(ended_txids[:0]) e CROSS JOIN",
            ),
        ),
        test_open_transactions.test_job_of_a_transaction_listed_as_running_is_late,
    ),
    Mutation(
        "late rows include those of transactions beyond the head's snapshot",
        (
            Rewrite(
                "lanes/claim_steps",
                "FROM gaps g CROSS JOIN",
                "FROM (SELECT * FROM gaps LIMIT 0) g CROSS JOIN",
            ),
        ),
        test_open_transactions.test_job_of_a_transaction_beyond_the_snapshot_is_late,
    ),
    Mutation(
        "late rows are searched only below the old cursor",
        (
            Rewrite(
                "lanes/claim_lane",
                "awa.late_positions(p_lane, old_cursor,",
                "awa.late_positions(p_lane, 9223372036854775807,",
            ),
            Rewrite("lanes/claim_lane", "IF old_was_alone IS NOT TRUE AND", "IF"),
        ),
        test_open_transactions.test_new_jobs_beyond_the_cursor_are_claimed_once_in_several_claims,
    ),
    Mutation(
        "a transaction gets its id before its first position",
        (
            Rewrite(
                "enqueueing/enqueue",
                "own_txid constant xid8 := pg_current_xact_id();",
                "own_txid xid8;",
            ),
            Rewrite(
                "enqueueing/enqueue",
                "SELECT job.id, job.id, p_txid,",
                "SELECT job.id, job.id, pg_current_xact_id(),",
            ),
        ),
        test_open_transactions.test_transaction_gets_its_id_before_its_first_position,
    ),
    Mutation(
        "the sequence of positions caches no values",
        (
            Rewrite(
                "shared/isolation",
                PAUSE_POINT,
                f"ALTER SEQUENCE awa.job_positions CACHE 20;\n{PAUSE_POINT}",
            ),
        ),
        test_open_transactions.test_job_enqueued_after_a_claim_in_the_same_transaction_is_claimed,
    ),
    Mutation(
        "the cursor never passes positions that aren't assigned yet",
        (Rewrite("lanes/claim_lane", "last_assigned + 1,", "last_assigned + 100,"),),
        test_claim_heads.test_cursor_never_passes_positions_that_are_not_yet_assigned,
    ),
)
