"""Guards of concurrency keys."""

from psycopg.errors import LockNotAvailable

from tests.concurrency import test_awaited_threads as threads
from tests.concurrency import test_concurrency_keys as races
from tests.concurrency import test_sequential as order
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

FILE = "claiming/admissions"
FINISH = "ending/finish_with_outcomes"
DEFER = "PERFORM awa.store_deferred(ended, p_slot, p_runtime, ended_at);"
FOLLOW = "IF k.has_keys THEN PERFORM awa.follow_changes(own_txid, p_changes); END IF;"

MUTATIONS = (
    Mutation(
        "an admission checks the line again after taking the place",
        (Rewrite("claiming/sequential", "IF awa.first_in_line(p_key) = p_first", "IF true"),),
        order.test_admission_notices_a_job_that_has_had_the_permit_meanwhile,
    ),
    Mutation(
        "a line waits for a handler that outlives its attempt",
        (Rewrite(FINISH, "PERFORM awa.await_handlers(ended, p_slot, p_runtime);", ""),),
        order.test_key_waits_until_the_worker_has_seen_the_handler_stop,
    ),
    Mutation(
        "an admission checks for such a handler again after locking the place",
        (Rewrite(FILE, "WHERE a.place = free);", "WHERE a.place = free AND NOT a.is_kept);"),),
        order.test_admission_notices_a_handler_that_has_had_the_permit_meanwhile,
    ),
    Mutation(
        "a line waits only for workers that release it",
        (Rewrite("claiming/sequential", "WHERE worker.releases_turns", "WHERE true"),),
        order.test_key_does_not_wait_for_a_worker_that_would_never_release_it,
    ),
    Mutation(
        "the permit that a thread keeps isn't passed on",
        (Rewrite(FILE, "EXIT WHEN p_places[n] = ANY (kept);", ""),),
        threads.test_overlapping_admissions_do_not_take_the_permit_of_the_thread,
    ),
    Mutation(
        "a sequential job that has started stays first",
        (Rewrite(FILE, "unused := awa.keep_turns(p_ids);", ""),),
        order.test_late_commit_does_not_interrupt_a_job_that_has_started,
    ),
    Mutation(
        "admissions by priority leave out sequential jobs",
        (Rewrite(FILE, "IS TRUE AS is_sequential", "AND false AS is_sequential"),),
        order.test_line_that_appears_during_an_admission_is_not_sorted_by_priority,
    ),
    Mutation(
        "the end of an attempt writes the job's row before it passes on the place",
        (Rewrite(FINISH, DEFER, ""), Rewrite(FINISH, "RETURN QUERY", f"{DEFER} RETURN QUERY")),
        order.test_late_commit_does_not_interrupt_a_job_that_has_started,
    ),
    Mutation(
        "an admission locks a place of the key before taking it",
        (
            Rewrite(
                FILE,
                "CONTINUE WHEN NOT pg_try_advisory_xact_lock(awa.key_place_lock(), "
                "hashtext(format('%s %s', free, p_key)));",
                "",
            ),
        ),
        races.test_open_enqueue_uses_one_permit_of_its_key_and_delays_no_other_job,
        database_error=LockNotAvailable,
    ),
    Mutation(
        "an admission checks the place again after locking it",
        (
            Rewrite(
                FILE,
                "WHERE NOT EXISTS (SELECT FROM awa.used_permits(p_key) a WHERE a.place = free);",
                "        ON CONFLICT (key, place) DO UPDATE SET job_id = excluded.job_id;",
            ),
        ),
        races.test_second_of_two_concurrent_enqueues_waits_for_its_concurrency_key,
    ),
    Mutation(
        "passing on a place locks the next parked job",
        (
            Rewrite(
                FILE,
                "LIMIT cardinality(p_places) FOR UPDATE SKIP LOCKED) k;",
                "LIMIT cardinality(p_places)) k;",
            ),
        ),
        races.test_two_ending_attempts_admit_a_waiting_job_once,
    ),
    Mutation(
        "filling a free place locks the next parked job",
        (Rewrite(FILE, "LIMIT free FOR UPDATE SKIP LOCKED) k;", "LIMIT free) k;"),),
        races.test_admission_maintenance_task_and_an_enqueue_admit_a_waiting_job_once,
    ),
    Mutation(
        "a place is passed on only if the next job's own limit allows it",
        (
            Rewrite(
                FILE,
                "EXIT WHEN used + n > parked.limits[n] OR p_places[n] > parked.limits[n];",
                "",
            ),
        ),
        races.test_job_with_a_lower_limit_waits_until_fewer_jobs_of_its_key_run,
    ),
    Mutation(
        "promotion checks the concurrency key",
        (
            Rewrite(
                "upkeep/promote",
                "WHERE d.job_id = ANY (p_ids) AND d.concurrency_key IS NOT NULL",
                "WHERE d.job_id = ANY (p_ids) AND false",
            ),
        ),
        races.test_promoted_job_waits_for_its_concurrency_key,
    ),
    Mutation(
        "promotion skips parked jobs",
        (Rewrite("upkeep/promote", " AND d.state IN ('scheduled', 'retryable')", ""),),
        races.test_promoted_job_waits_for_its_concurrency_key,
    ),
    Mutation(
        "retry skips parked jobs",
        (Rewrite("changing/retry_finished", " AND d.state IN ('scheduled', 'retryable')", ""),),
        races.test_job_promoted_first_gets_the_permit_of_its_concurrency_key,
    ),
    Mutation(
        "a cancel passes on the place of the job",
        (
            Rewrite(
                "changing/apply_changes",
                "WHERE c.concurrency_key IS NOT NULL HAVING",
                "WHERE false HAVING",
            ),
        ),
        races.test_cancelled_job_hands_its_permit_to_the_next_when_the_cancel_commits,
    ),
    Mutation(
        "places are passed on after the cancelled jobs have been removed",
        (
            Rewrite("changing/apply_changes", FOLLOW, ""),
            Rewrite("changing/apply_changes", "IF k.deferred IS", f"{FOLLOW} IF k.deferred IS"),
        ),
        races.test_permit_is_not_handed_to_a_job_that_is_cancelled_too,
    ),
    Mutation(
        "the end of an attempt passes on the place of the job",
        (Rewrite(FINISH, "IF has_concurrency_keys THEN", "IF false THEN"),),
        races.test_ending_attempt_admits_a_job_that_was_committed_before_it_looked,
    ),
    Mutation(
        "a single completion passes on the place of the job",
        (Rewrite("lanes/attempts", "IF job.concurrency_key IS NOT NULL", "IF false"),),
        races.test_completed_job_hands_its_permit_to_the_next,
    ),
    Mutation(
        "a single completion releases keys only if it has ended the attempt",
        (Rewrite("lanes/attempts", "IF NOT FOUND THEN RETURN false;", "IF false THEN"),),
        races.test_repeated_completion_does_not_free_the_permit_of_a_later_attempt,
    ),
    Mutation(
        "a place is freed only if no job is parked",
        (Rewrite(FILE, "AND NOT EXISTS (SELECT FROM awa.first_parked(job.key) OFFSET 0)", ""),),
        races.test_ending_attempt_admits_a_job_that_was_committed_before_it_looked,
    ),
    Mutation(
        "a set passes on its other places after freeing one",
        (Rewrite(FILE, " OR cardinality(p_ids) > 1", ""),),
        races.test_set_of_completions_frees_one_permit_and_hands_on_another,
    ),
    Mutation(
        "an admission doesn't lock a place that is in use",
        (Rewrite(FILE, "CONTINUE WHEN free = ANY (p_used);", ""),),
        races.test_open_enqueue_does_not_lock_a_permit_that_is_in_use,
    ),
    Mutation(
        "a job that is handed back at shutdown keeps its place",
        (Rewrite(FINISH, " AND j.outcome <> 'returned' HAVING", " HAVING"),),
        races.test_job_handed_back_at_shutdown_keeps_its_permit,
    ),
    Mutation(
        "a claim notices new jobs with keys",
        (Rewrite("lanes/claim_lane", "FILTER (WHERE job.is_keyed)", "FILTER (WHERE false)"),),
        races.test_completed_job_hands_its_permit_to_the_next,
    ),
    Mutation(
        "a claim records jobs with a concurrency key",
        (Rewrite("lanes/claim_lane", "OR e.concurrency_key IS NOT NULL", ""),),
        races.test_jobs_of_two_slots_hand_on_their_permits,
    ),
    Mutation(
        "a new job doesn't overtake a parked job",
        (Rewrite(FILE, "WHERE NOT EXISTS (SELECT FROM awa.first_parked(o.concurrency_key))", ""),),
        races.test_new_job_leaves_a_free_permit_to_a_parked_job,
    ),
    Mutation(
        "a new job counts the places beyond its own limit",
        (Rewrite(FILE, "OR o.concurrency_limit <=", "OR 1000 <="),),
        races.test_new_job_with_a_lower_limit_waits_although_its_permit_is_free,
    ),
    Mutation(
        "a new job doesn't overtake a line",
        (Rewrite(FILE, "awa.first_in_line(o.concurrency_key) IS NOT NULL", "false"),),
        order.test_new_job_without_the_option_waits_for_a_sequential_retry,
    ),
    Mutation(
        "a new sequential job is always parked first",
        (Rewrite(FILE, "OR awa.is_sequential(o.concurrency_key, o.metadata)", ""),),
        order.test_admission_notices_a_job_that_has_had_the_permit_meanwhile,
    ),
)
