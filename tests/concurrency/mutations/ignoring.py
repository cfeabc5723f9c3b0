"""Guards of calls that are ignored in a transaction."""

from functools import partial

from psycopg.errors import DeadlockDetected

from tests.concurrency import test_ignored_calls as races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite


def without(guard, test, old, new="", *, file="enqueueing/lock_holder"):
    return Mutation(guard, (Rewrite(file, old, new),), test)


MUTATIONS = (
    without(
        "an ignored call locks a job in its lane",
        partial(races.test_job_waits_for_every_transaction_that_was_ignored, size=3, later_s=-1),
        "ORDER BY r.lane_seq FOR KEY SHARE SKIP LOCKED",
    ),
    without(
        "an ignored call locks a deferred job",
        partial(races.test_job_waits_for_every_transaction_that_was_ignored, size=1, later_s=60),
        "FOR KEY SHARE SKIP LOCKED) k);",
        ") k);",
    ),
    without(
        "an ignored call reads the position again after the lock",
        partial(races.test_job_that_has_just_moved_is_kept_at_its_new_position, size=1),
        "just before the locks.\n            places := awa.places_to_keep(rest);",
    ),
    without(
        "an ignored call checks the key again after the lock",
        partial(races.test_call_takes_the_key_that_a_claim_has_just_released, size=1),
        "CONTINUE WHEN NOT CASE WHEN p_keeps_waiting",
        "PERFORM CASE WHEN p_keeps_waiting",
        file="enqueueing/enqueue_one",
    ),
    without(
        "a call outside a transaction checks the key again before it is ignored",
        races.test_call_takes_the_key_of_a_job_that_was_just_cancelled,
        "ELSE awa.hold_keys(ARRAY[job_id], ARRAY[job_key])",
        "ELSE true",
        file="enqueueing/enqueue_one",
    ),
    Mutation(
        "sets lock the keys of the jobs that they supersede before they cancel any",
        (Rewrite("batch/later_calls", "OFFSET 0 FOR UPDATE) held;", "OFFSET 0) held;"),),
        races.test_sets_that_each_lock_one_superseded_job_do_not_deadlock,
        database_error=DeadlockDetected,
    ),
    without(
        "an ignored call doesn't keep a job that is overdue and was passed over",
        partial(races.test_overlapping_transactions_do_not_keep_a_job_for_ever, later_s=-1),
        "interval '5 s'",
        "interval '5 years'",
    ),
)
