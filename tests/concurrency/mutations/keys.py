"""Guards of unique keys."""

from functools import partial

from psycopg.errors import DeadlockDetected, QueryCanceled

from tests.concurrency import test_unique_changes, test_unique_races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

FOLLOW = "enqueueing/unique_keys"

MUTATIONS = (
    Mutation(
        "an insert tries again if the holder of its key has gone",
        (
            Rewrite(
                "enqueueing/enqueue_one",
                "IF holder IS NOT NULL OR p_job IS NULL THEN RETURN holder; END IF;",
                "RETURN holder;",
            ),
        ),
        test_unique_races.test_insert_tries_again_if_the_holder_completes_before_it_is_read,
    ),
    Mutation(
        "an insert of several jobs tries again if the holder of a key has gone",
        (
            Rewrite(
                "enqueueing/enqueue_unique",
                "WHERE u.id IS NOT NULL AND u.holder IS NULL) THEN\n",
                "WHERE false) THEN\n",
            ),
        ),
        test_unique_races.test_insert_of_several_jobs_tries_again_if_a_holder_completes_before_it_is_read,
    ),
    Mutation(
        "an insert of several jobs takes their keys in key order",
        (
            Rewrite(
                "enqueueing/enqueue_unique",
                "array_agg(k.key ORDER BY k.key) AS keys, array_agg(k.id ORDER BY k.key) AS ids",
                "array_agg(k.key ORDER BY k.id) AS keys, array_agg(k.id ORDER BY k.id) AS ids",
            ),
        ),
        test_unique_races.test_inserts_of_the_same_keys_in_opposite_order_do_not_deadlock,
        database_error=DeadlockDetected,
    ),
    Mutation(
        "the lock on the table of keys is outside the time limit for a key",
        (Rewrite(FOLLOW, "    LOCK TABLE awa.unique_keys IN ROW EXCLUSIVE MODE;\n", ""),),
        test_unique_changes.test_move_waits_for_a_vacuum_of_the_table_of_unique_keys,
    ),
    Mutation(
        "a claim records the positions of unique jobs",
        (Rewrite("lanes/claim_lane", "FILTER (WHERE job.is_keyed)", "FILTER (WHERE false)"),),
        test_unique_races.test_completion_releases_the_keys_recorded_by_the_claim,
    ),
    Mutation(
        "the fast completion leaves recorded positions to the general function",
        (
            Rewrite(
                "lanes/attempts",
                "CASE WHEN k.keyed IS NULL THEN k.own ELSE k.own - k.keyed END",
                "k.own",
            ),
        ),
        test_unique_races.test_completion_releases_the_keys_recorded_by_the_claim,
    ),
    Mutation(
        "a copied claim keeps the recorded positions",
        (Rewrite("lanes/carry", "nullif(c.keyed * open_seqs, '{}')", "NULL"),),
        test_unique_races.test_completion_releases_the_key_of_a_carried_job,
    ),
    Mutation(
        "a completed job that keeps its key gets a row",
        (
            Rewrite(
                "ending/finish_with_outcomes",
                "OR awa.holds_key_in(p_unique_key, 'completed')",
                "OR false",
            ),
        ),
        test_unique_races.test_key_held_after_completion_outlives_the_slot_of_its_job,
    ),
    Mutation(
        "a claim releases keys that running jobs don't hold",
        (
            Rewrite(
                "lanes/claim_lane",
                "PERFORM awa.follow_claimed(p_lane, keyed_positions);",
                "",
            ),
        ),
        test_unique_races.test_insert_before_a_claim_that_releases_the_key_is_rejected,
    ),
    Mutation(
        "a claim notices jobs whose keys it changes",
        (Rewrite("lanes/claim_lane", "AND bool_or(job.changes_key) IS NOT TRUE", ""),),
        test_unique_races.test_insert_before_a_claim_that_releases_the_key_is_rejected,
    ),
    Mutation(
        "a job releases only its own key",
        (
            Rewrite(
                FOLLOW,
                "awa.held_key(u.uniqueness, u.queue) AND k.job_id = u.id AND (u.to_state",
                "awa.held_key(u.uniqueness, u.queue) AND (u.to_state",
            ),
        ),
        test_unique_races.test_cancelling_a_job_that_lost_its_key_does_not_release_the_new_holders_key,
    ),
    Mutation(
        "the end of an attempt doesn't wait for a key",
        (Rewrite(FOLLOW, "VOLATILE SET lock_timeout = '10ms' AS", "VOLATILE AS"),),
        test_unique_races.test_finish_does_not_wait_for_an_insert_of_the_same_unique_key,
        database_error=QueryCanceled,
    ),
    Mutation(
        "one locked key doesn't prevent other jobs from taking theirs",
        (Rewrite(FOLLOW, "IF half = 0 THEN RETURN; END IF;", "RETURN;"),),
        test_unique_races.test_finish_does_not_wait_for_an_insert_of_the_same_unique_key,
    ),
    Mutation(
        "a move takes the key of the new queue first",
        (Rewrite("changing/relocate", "IF p_queue IS NOT NULL THEN", "IF false THEN"),),
        partial(
            test_unique_races.test_insert_waits_for_a_move_of_the_same_key_into_its_queue,
            commit=True,
        ),
    ),
    Mutation(
        "a move releases the key of the old queue",
        (
            Rewrite(
                "changing/move_keys", "WHERE u.id <> ALL (coalesce(refused, '{}'));", "WHERE false;"
            ),
        ),
        test_unique_races.test_insert_gets_the_key_of_a_job_that_is_moved_to_another_queue,
    ),
    Mutation(
        "a replacement reads the holder of the key again after its locks",
        (
            Rewrite(
                "enqueueing/replace_holder",
                "WHERE k.key = p_key AND k.job_id = p_holder) THEN",
                "WHERE false) AND false THEN",
            ),
        ),
        test_unique_changes.test_replacement_inserts_a_new_job_if_the_holder_was_just_moved_away,
    ),
    Mutation(
        "a replacement checks after its lock that the job still waits",
        (
            Rewrite(
                "enqueueing/lock_holder",
                "just before the locks. places := awa.holder_positions(p_jobs);",
                "",
            ),
        ),
        test_unique_changes.test_job_claimed_after_the_replacement_has_found_it_is_not_replaced,
    ),
    Mutation(
        "a replacement locks the job in its lane",
        (Rewrite("enqueueing/lock_holder", "r.lane_seq FOR UPDATE SKIP LOCKED)", "r.lane_seq)"),),
        test_unique_changes.test_replaced_job_is_claimed_with_its_new_arguments,
    ),
    Mutation(
        "only waiting jobs are replaced",
        (
            Rewrite(
                "enqueueing/replace_holder",
                "IF why IS NOT NULL THEN RETURN CASE why WHEN 'locked' THEN 'again' ELSE "
                "'conflict' END; END IF;",
                "IF why IS NOT NULL THEN RETURN 'replaced'; END IF;",
            ),
        ),
        test_unique_changes.test_job_claimed_before_the_replacement_locks_it_is_not_replaced,
    ),
    Mutation(
        "the retry of a dead letter locks the job before taking its key",
        (Rewrite("dead_letters/dead_letters", "f.job_id FOR UPDATE OF f);", "f.job_id);"),),
        test_unique_changes.test_retry_of_a_purged_dead_letter_does_not_take_its_unique_key,
    ),
    Mutation(
        "a dead letter isn't retried if another job has its key",
        (Rewrite("changing/revive_jobs", "IF revived.has_keys THEN", "IF false THEN"),),
        partial(
            test_unique_changes.test_retry_of_a_dead_letter_does_not_wait_for_an_insert_of_its_unique_key,
            commit=True,
        ),
    ),
)
