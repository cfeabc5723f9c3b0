"""Guards of pausing, resuming and changing operations.

Their statements belong to the program, not to SQL functions.
"""

from tests.concurrency import test_operation_control as races
from tests.concurrency import test_operation_turns as turns
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

LOCK = "\n   FOR NO KEY UPDATE"
SHARED = "awa.lock_gate(awa.operations_lock(), 0, 'shared')"
PACE = "greatest(o.wait_until, o.paced_until,"
PACED = (
    "paced_until = transaction_timestamp() + make_interval(secs => p_taken::float8 / "
    "b.max_rows_per_second)"
)

MUTATIONS = (
    Mutation(
        "a short operation passes those that have the places",
        (Rewrite("batch/waits", "coalesce(passing, turn)", "turn"),),
        turns.test_short_operation_passes_long_ones_without_counting_jobs,
    ),
    Mutation(
        "passing leaves half of the time to the operations that have the places",
        (Rewrite("batch/waits", "WHERE p_may_pass AND", "WHERE (p_may_pass OR true) AND"),),
        turns.test_stream_of_short_operations_does_not_starve_long_ones,
    ),
    Mutation(
        "an operation that finds many jobs waits for a place",
        (Rewrite("batch/waits", "p_small_jobs,", "1000000 + p_small_jobs,"),),
        turns.test_large_operation_changes_no_job_before_it_has_a_place,
    ),
    Mutation(
        "a pause waits for the running chunk",
        (Rewrite("batch/waits", f"{LOCK}) locked", ") locked"),),
        races.test_pause_waits_for_the_running_chunk,
    ),
    Mutation(
        "a step reads the operation's state under its lock",
        (Rewrite("batch/waits", f"{LOCK}) locked", ") locked"),),
        races.test_chunk_that_waited_for_a_pause_does_not_run,
    ),
    Mutation(
        "the second of two concurrent actions on an operation sees the first",
        (Rewrite("records/hold", LOCK, ""),),
        races.test_operation_that_is_being_cancelled_cannot_be_paused,
    ),
    Mutation(
        "a hold waits for the running chunk",
        (Rewrite("run/switch_shared", SHARED, "1"),),
        races.test_hold_waits_for_the_running_chunk,
    ),
    Mutation(
        "a step checks for a hold after locking the switch",
        (Rewrite("batch/waits", "h.released_at IS NULL", "false"),),
        races.test_chunk_that_waited_for_a_hold_does_not_run,
    ),
    Mutation(
        "no operation is chosen during a hold",
        (
            Rewrite(
                "batch/waits",
                "NOT EXISTS (SELECT FROM awa.batch_operation_holds h WHERE h.released_at IS NULL)",
                "true",
            ),
        ),
        races.test_hold_waits_for_the_running_chunk,
    ),
    Mutation(
        "a paused operation isn't chosen",
        (Rewrite("batch/waits", "'running', 'cancelling'", "'running', 'paused', 'cancelling'"),),
        races.test_leader_does_not_run_paused_operations,
    ),
    Mutation(
        "a chunk waits for the rate limit",
        (Rewrite("batch/waits", PACE, "greatest(o.wait_until,"),),
        races.test_chunk_waits_until_its_rate_limit_allows_it,
    ),
    Mutation(
        "a chunk stores when the rate limit allows the next one",
        (Rewrite("batch/chunks", PACED, "paced_until = NULL"),),
        races.test_chunk_waits_until_its_rate_limit_allows_it,
    ),
    Mutation(
        "a pause keeps the wait for the rate limit",
        (
            Rewrite(
                "records/transition",
                "wait_until = NULL,",
                "wait_until = NULL, paced_until = NULL,",
            ),
        ),
        races.test_chunk_waits_until_its_rate_limit_allows_it,
    ),
)
