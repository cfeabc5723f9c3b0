"""Guards of `dedupe`, `set_kind` and `set_concurrency`."""

from functools import partial

from tests.concurrency import test_repair_races as races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

duplicates, edits = partial(Rewrite, "batch/duplicates"), partial(Rewrite, "batch/edit_jobs")

MUTATIONS = (
    Mutation(
        "a kept job is locked while its duplicates are cancelled",
        (duplicates("lock_waiting_set(items.distinct_kept)", "lock_waiting_set('{}')"),),
        races.test_kept_job_is_not_cancelled_while_its_duplicates_are,
    ),
    Mutation(
        "duplicates wait while another transaction has locked their kept job",
        (duplicates("k.waits AND k.id IN (SELECT unnest(unlocked))", "false"),),
        races.test_duplicate_stays_if_the_kept_job_is_cancelled_first,
    ),
    Mutation(
        "duplicates of a cancelled job stay",
        (duplicates("k.state IN ('failed', 'cancelled')", "k.state = 'failed'"),),
        races.test_opposite_operations_leave_one_job,
    ),
    Mutation(
        "duplicates of a failed job stay",
        (duplicates("k.state IN ('failed', 'cancelled')", "k.state = 'cancelled'"),),
        partial(races.test_duplicate_is_cancelled_unless_the_kept_job_has_failed, outcome="failed"),
    ),
    Mutation(
        "a duplicate must still have the kind of its kept job",
        (duplicates("j.kind <> k.kind", "false"),),
        races.test_jobs_that_differ_since_the_listing_are_no_duplicates,
    ),
    Mutation(
        "a duplicate must still have the value of its kept job",
        (duplicates("awa.compared_value(p_per, j.tags, j.args, j.metadata) = k.value", "true"),),
        races.test_jobs_that_differ_since_the_listing_are_no_duplicates,
    ),
    Mutation(
        "a chunk checks the kind again after a rename",
        (Rewrite("run/change", "ELSE 'filter_drift' END AS", "END AS"),),
        races.test_operation_skips_a_job_that_was_renamed_since_the_listing,
    ),
    Mutation(
        "an edited job takes its new unique key",
        (edits("IF k.changes_unique_keys THEN", "IF false THEN"),),
        races.test_rename_waits_for_a_producer_that_has_the_new_key,
    ),
    Mutation(
        "a job in a lane waits for a place of its lower limit",
        (edits("OR p_limit < j.concurrency_limit", ""),),
        races.test_admitted_jobs_obey_a_lower_limit,
    ),
    Mutation(
        "a job that loses its concurrency key frees its place",
        (edits("IF k.leaving IS NOT NULL THEN", "IF false THEN"),),
        races.test_job_that_is_admitted_after_the_listing_frees_its_permit,
    ),
    Mutation(
        "an undo doesn't overwrite a newer kind",
        (edits("OR p_before ->> 'instead_of_kind' <> p_kind", ""),),
        races.test_undo_leaves_a_kind_and_a_limit_that_were_set_later,
    ),
    Mutation(
        "an undo doesn't overwrite a newer concurrency limit",
        (edits("OR p_before -> 'instead_of_limit' <> coalesce(to_jsonb(p_limit), 'null')", ""),),
        races.test_undo_leaves_a_kind_and_a_limit_that_were_set_later,
    ),
)
