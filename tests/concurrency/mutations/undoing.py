"""Guards of undo."""

from tests.concurrency import test_undo_races as races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

NOT_UNDONE = """
       AND NOT EXISTS (SELECT FROM awa.batch_operations u
                        WHERE u.undo_of = o.id AND u.state IN ('pending', 'scanning', 'running', 'paused', 'cancelling'))
), gone"""

MUTATIONS = (
    Mutation(
        "a repeated cancellation locks its job until it commits",
        (Rewrite("changing/cancel_again", " FOR KEY SHARE SKIP LOCKED", ""),),
        races.test_undo_waits_for_an_open_repeated_cancellation,
    ),
    Mutation(
        "an undo restores a job only from the position where the operation left it",
        (Rewrite("batch/undo_changes", "WHEN p_seq = p_now_seq THEN", "WHEN p_seq > 0 THEN"),),
        races.test_undo_skips_a_job_that_was_moved_away_and_back,
    ),
    Mutation(
        "an undo restores a job only from the queue where the operation left it",
        (Rewrite("batch/undo_changes", "p_now_queue <> p_queue OR ", ""),),
        races.test_undo_skips_a_scheduled_job_that_was_moved_again,
    ),
    Mutation(
        "an undo doesn't restore a deferred job that has run since",
        (
            Rewrite(
                "batch/undo_changes", "p_seq IS NULL AND p_now_attempt = p_attempt", "p_seq IS NULL"
            ),
        ),
        races.test_undo_skips_a_job_that_has_been_attempted_since,
    ),
    Mutation(
        "an item stores the job's position after the change",
        (
            Rewrite(
                "run/change",
                "result.lane_id, result.lane_seq,",
                "result.lane_id, result.job_id,",
            ),
        ),
        races.test_job_is_not_moved_while_an_undo_restores_it,
    ),
    Mutation(
        "an item stores the origin that the job's metadata contained before",
        (Rewrite("changing/relocate", "r.lane_seq <> r.job_id", "false"),),
        races.test_undo_keeps_the_metadata_of_earlier_moves,
    ),
    Mutation(
        "an undo removes the origin that its operation has recorded",
        (
            Rewrite(
                "changing/relocate",
                "CASE WHEN p_before ? 'queue' THEN '_awa_original_queue' END,\n                   "
                "    CASE",
                "NULL, CASE",
            ),
        ),
        races.test_undo_keeps_the_metadata_of_earlier_moves,
    ),
    Mutation(
        "the second of two concurrent undos sees the first",
        (Rewrite("records/hold", "\n   FOR NO KEY UPDATE", ""),),
        races.test_second_of_two_concurrent_undos_is_rejected_with_the_id_of_the_first,
    ),
    Mutation(
        "a purge checks for an undo under its lock",
        (Rewrite("run/expire", NOT_UNDONE, "\n), gone"),),
        races.test_operation_is_not_deleted_if_its_undo_commits_before_the_purge_locks_it,
    ),
    Mutation(
        "a purge records that it has begun",
        (
            Rewrite(
                "run/expire",
                "coalesce(o.purge_began_at, clock_timestamp())",
                "NULL",
            ),
        ),
        races.test_operation_that_is_being_deleted_cannot_be_undone,
    ),
)
