"""Guards of callbacks."""

from tests.concurrency import test_callback_races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

READ = "    SELECT k.* INTO c FROM awa.callbacks k WHERE k.callback_id = p_id;\n"
LOCK = (
    "    PERFORM awa.lock_callbacks(ARRAY[p_id]);\n    PERFORM "
    "awa.pause_point('callback.after_lock');\n"
)

MUTATIONS = (
    Mutation(
        "a response locks its callback",
        (
            Rewrite(
                "ending/callbacks", LOCK, "    PERFORM awa.pause_point('callback.after_lock');\n"
            ),
        ),
        test_callback_races.two_responses,
    ),
    Mutation(
        "a response reads the callback after locking it",
        (Rewrite("ending/callbacks", LOCK + READ, READ + LOCK),),
        test_callback_races.two_responses,
    ),
    Mutation(
        "a timeout skips a callback that is being resolved",
        (
            Rewrite(
                "ending/callbacks", LOCK, "    PERFORM awa.pause_point('callback.after_lock');\n"
            ),
        ),
        test_callback_races.test_time_out_skips_a_callback_that_is_being_resolved,
    ),
    Mutation(
        "a response after a timeout changes nothing",
        (Rewrite("ending/callbacks", LOCK + READ, READ + LOCK),),
        test_callback_races.test_response_after_a_committed_time_out_changes_nothing,
    ),
    Mutation(
        "a response locks its job",
        (
            Rewrite(
                "ending/callbacks",
                "AND d.callback_id = p_id FOR UPDATE;",
                "AND d.callback_id = p_id;",
            ),
        ),
        test_callback_races.test_cancel_skips_a_job_whose_callback_is_being_resolved,
    ),
    Mutation(
        "a response affects only a job that waits for this callback",
        (
            Rewrite(
                "ending/callbacks",
                "WHERE d.job_id = c.job_id AND d.callback_id = p_id FOR UPDATE;",
                "WHERE d.job_id = c.job_id FOR UPDATE;",
            ),
        ),
        test_callback_races.test_older_callback_does_not_resume_a_job_that_waits_for_another_one,
    ),
    Mutation(
        "a response to an ended attempt is rejected as over",
        (Rewrite("ending/callbacks", "is_waiting OR awa.attempt_is_open(c)", "true"),),
        test_callback_races.test_rescued_attempt_cannot_start_to_wait_for_its_callback,
    ),
    Mutation(
        "a response after the expiry is rejected as late, even before the leader processes it",
        (Rewrite("ending/callbacks", "WHEN p_resolution <> 'time_out' AND", "WHEN false AND"),),
        test_callback_races.test_response_that_waited_for_a_lock_until_after_the_time_out_is_late,
    ),
    Mutation(
        "a response inserts the follow-ups",
        (
            Rewrite(
                "ending/apply_callbacks",
                "    PERFORM awa.insert_kept_follow_ups(moved.ids, moved.states);\n",
                "",
            ),
        ),
        test_callback_races.test_follow_ups_of_a_response_are_inserted_and_rolled_back_with_it,
    ),
    Mutation(
        "an attempt that starts to wait locks its callback",
        (
            Rewrite(
                "ending/finish",
                "    IF p_callbacks IS NOT NULL THEN PERFORM awa.lock_callbacks(p_callbacks); END "
                "IF;\n",
                "",
            ),
        ),
        test_callback_races.test_callback_heartbeat_extends_the_wait_of_an_attempt_that_starts_to_wait,
    ),
    Mutation(
        "an attempt that starts to wait checks for an earlier response",
        (Rewrite("ending/finish", "c.resolution IS NOT NULL AND c.applied_at IS NULL)", "false)"),),
        test_callback_races.test_attempt_continues_at_once_if_its_callback_is_already_resolved,
    ),
    Mutation(
        "a timeout also resolves the callback of a running attempt",
        (Rewrite("ending/time_out_callbacks", "OR c.callback_id = ANY (running) THEN", "THEN"),),
        test_callback_races.test_attempt_that_starts_to_wait_after_its_time_out_is_retried,
    ),
    Mutation(
        "a timeout skips locked jobs",
        (
            Rewrite(
                "ending/time_out_callbacks",
                "AND (c.callback_id = ANY (waiting)\n",
                "AND (true OR c.callback_id = ANY (waiting)\n",
            ),
        ),
        test_callback_races.test_time_out_skips_a_job_that_is_being_cancelled,
    ),
    Mutation(
        "a timeout reads the job's state after locking it",
        (
            Rewrite(
                "ending/time_out_callbacks",
                "CASE WHEN c.callback_id = ANY (waiting) OR c.callback_id = ANY (running) THEN "
                "'time_out' ELSE 'abandoned' END",
                "'time_out'",
            ),
        ),
        test_callback_races.test_time_out_after_a_cancel_changes_nothing,
    ),
    Mutation(
        "promotion skips jobs that wait for a callback",
        (Rewrite("upkeep/promote", " AND d.state IN ('scheduled', 'retryable')", ""),),
        test_callback_races.test_only_a_response_or_a_cancel_ends_the_wait_for_a_callback,
    ),
    Mutation(
        "retry skips jobs that wait for a callback",
        (Rewrite("changing/retry_finished", " AND d.state IN ('scheduled', 'retryable')", ""),),
        test_callback_races.test_only_a_response_or_a_cancel_ends_the_wait_for_a_callback,
    ),
    Mutation(
        "a move skips jobs that wait for a callback",
        (Rewrite("changing/relocate", "d.state = 'waiting_external' AS waits", "false AS waits"),),
        test_callback_races.test_only_a_response_or_a_cancel_ends_the_wait_for_a_callback,
    ),
)
