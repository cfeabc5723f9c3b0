"""Guards of debounced jobs."""

from psycopg.errors import DeadlockDetected, SerializationFailure

from tests.concurrency import test_debounce_races as races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite


def without(guard, test, old, new="", *, file="enqueueing/debounce", database_error=None):
    return Mutation(guard, (Rewrite(file, old, new),), test, database_error)


MUTATIONS = (
    without(
        "a debounced job is due after max_seconds",
        races.test_steady_calls_postpone_the_job_until_max_seconds,
        "'seconds'), due_by);",
        "'seconds'), NULL);",
    ),
    without(
        "a debounced call waits for the lock of a deferred job",
        races.test_call_waits_for_an_open_replacement_of_a_scheduled_job,
        "PERFORM FROM awa.deferred_jobs d WHERE d.job_id = p_holder FOR UPDATE;",
        database_error=SerializationFailure,
    ),
    without(
        "a debounced call waits for the lock of a job in a lane",
        races.test_call_waits_for_an_open_replacement_of_a_job_in_its_lane,
        "PERFORM awa.wait_for_lane_job(p_holder);",
        database_error=SerializationFailure,
    ),
    without(
        "a debounced call checks the key again after the lock",
        races.test_call_does_not_change_a_job_that_was_claimed_after_its_key_was_read,
        "IF NOT EXISTS (SELECT FROM awa.unique_keys k WHERE k.key = p_key AND k.job_id = p_holder)",
        "IF false",
    ),
    without(
        "a debounced job that has started takes no more calls",
        races.test_call_during_a_snooze_gets_a_job_of_its_own,
        "OR EXISTS (SELECT FROM awa.older_debounced_jobs x WHERE x.job_id = p_holder)",
    ),
    without(
        "an overdue debounced job keeps its place in the lane",
        races.test_overdue_job_is_left_to_the_workers_while_calls_continue,
        "AND awa.is_served(job.queue, job.kind)",
        "AND false",
    ),
    without(
        "an overdue debounced job takes calls while it can't run",
        races.test_overdue_job_takes_more_calls_while_no_worker_serves_its_queue,
        "AND awa.is_served(job.queue, job.kind)",
    ),
    without(
        "a new debounced job cancels the retry of an older one",
        races.test_call_during_a_backoff_cancels_the_retry,
        "PERFORM awa.cancel_superseded(ARRAY[job_key]);",
    ),
    without(
        "a superseded job is cancelled instead of promoted",
        races.test_failed_run_is_not_retried_after_a_call_that_came_during_it,
        "PERFORM awa.cancel_superseded(debounced);",
        "NULL;",
        file="upkeep/promote",
    ),
    without(
        "the start of a debounced job cancels older ones",
        races.test_start_of_the_newer_job_cancels_the_retry_of_the_older,
        "PERFORM awa.cancel_superseded(overtaken);",
        "NULL;",
    ),
    without(
        "the start of a debounced job marks the older ones that it can't cancel",
        races.test_retry_that_is_locked_while_the_newer_job_runs_never_follows_it,
        "SET superseded_by = k.id",
        "SET superseded_by = NULL",
    ),
    without(
        "only a newer debounced job supersedes",
        races.test_failed_run_is_retried_if_the_call_during_it_is_rolled_back,
        "AND coalesce(x.superseded_by, k.job_id) > x.job_id",
    ),
    without(
        "a job that waits for a callback isn't superseded",
        races.test_job_that_waits_for_a_callback_is_not_cancelled,
        "AND d.state <> 'waiting_external'",
    ),
    Mutation(
        "a debounced job draws its id after it has the key",
        (
            Rewrite(
                "enqueueing/debounce",
                "no_job constant bigint := 0;",
                "no_job constant bigint := nextval('awa.job_positions');",
            ),
            Rewrite(
                "enqueueing/debounce",
                "job_id := coalesce(new_id, nextval('awa.job_positions'));",
                "",
            ),
        ),
        races.test_later_call_has_the_higher_id_although_it_began_first,
    ),
    without(
        "a set makes its debounced calls in the order of their keys",
        races.test_sets_with_the_same_keys_in_opposite_order_do_not_deadlock,
        "WHEN u.unique_opts ? 'debounce'",
        "WHEN false",
        file="enqueueing/enqueue_unique",
        database_error=DeadlockDetected,
    ),
)
