"""Guards of queue limits."""

from tests.concurrency import test_queue_limits
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

MUTATIONS = (
    Mutation(
        "claims of a queue with a running limit take turns",
        (
            Rewrite(
                "claiming/queue_limits",
                "IF NOT awa.take_lock(awa.queue_limit_lock(), hashtext(p_queue)) THEN",
                "IF false THEN",
            ),
        ),
        test_queue_limits.test_second_of_two_concurrent_claims_is_told_to_retry_under_a_running_limit,
    ),
    Mutation(
        "claims of a queue with a rate limit take turns",
        (
            Rewrite(
                "claiming/queue_limits",
                "IF NOT awa.take_lock(awa.queue_limit_lock(), hashtext(p_queue)) THEN",
                "IF false THEN",
            ),
        ),
        test_queue_limits.test_second_of_two_concurrent_claims_is_told_to_retry_under_a_rate_limit,
    ),
    Mutation(
        "a claim counts running jobs in a new statement after its lock",
        (
            Rewrite(
                "claiming/queue_limits",
                "LANGUAGE plpgsql VOLATILE AS $$\nDECLARE\n    limits record;",
                "LANGUAGE plpgsql STABLE AS $$\nDECLARE\n    limits record;",
            ),
            Rewrite(
                "lanes/counted_claims",
                "count_running(p_lanes int[]) RETURNS bigint\nLANGUAGE sql VOLATILE",
                "count_running(p_lanes int[]) RETURNS bigint\nLANGUAGE sql STABLE",
            ),
        ),
        test_queue_limits.test_claim_counts_jobs_of_a_claim_that_committed_after_it_began,
    ),
    Mutation(
        "a claim reads the limit in a new statement after its lock",
        (
            Rewrite(
                "claiming/queue_limits",
                "LANGUAGE plpgsql VOLATILE AS $$\nDECLARE\n    limits record;",
                "LANGUAGE plpgsql STABLE AS $$\nDECLARE\n    limits record;",
            ),
        ),
        test_queue_limits.test_claim_uses_a_limit_that_was_set_while_it_waited,
    ),
    Mutation(
        "the claim times of a limited queue increase",
        (Rewrite("claiming/queue_limits", "plan.claimed_at := clock_timestamp();", ""),),
        test_queue_limits.test_claim_times_of_a_lane_increase_with_their_claim_numbers,
    ),
    Mutation(
        "a prune records the claims that a rate limit counts",
        (Rewrite("lanes/prune", "PERFORM awa.keep_counted_claims(p_slot);", ""),),
        test_queue_limits.test_claims_of_a_pruned_slot_still_count_towards_the_rate_limit,
    ),
    Mutation(
        "a copied claim keeps its total",
        (
            Rewrite(
                "lanes/carry",
                "SELECT c.claim_no, c.cursor, c.claimed_at, c.deadline_at, c.total, c.runtime_id,",
                "SELECT c.claim_no, c.cursor, c.claimed_at, c.deadline_at, 0, c.runtime_id,",
            ),
        ),
        test_queue_limits.test_carried_claim_still_counts_towards_the_rate_limit,
    ),
)
