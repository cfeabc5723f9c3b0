"""Guards of rules."""

from tests.proofs import test_rule_races as races
from tests.proofs.mutations.base import Mutation
from tests.proofs.stage import Rewrite

MUTATIONS = (
    Mutation(
        "a claim locks the rules before it reads them",
        (Rewrite("210_claim", "LOCK TABLE awa.rules IN ROW SHARE MODE;", ""),),
        races.test_creator_waits_for_a_claim_that_has_missed_the_rule,
    ),
    Mutation(
        "a claim applies the rules to the jobs that it has locked",
        (Rewrite("200_claim_lane", "IF p_ruled AND o_jobs > 0 THEN", "IF false THEN"),),
        races.test_jobs_of_a_promotion_and_a_retry_in_flight_are_held,
    ),
    Mutation(
        "a claim checks again that a rule hasn't ended before it changes jobs",
        (
            Rewrite(
                "542_apply_rules",
                "WHERE r.id = p_rule AND r.ended_at IS NULL",
                "WHERE r.id = p_rule",
            ),
        ),
        races.test_rule_that_has_ended_changes_no_more_jobs,
    ),
    Mutation(
        "closing a rule waits for the claims that change jobs",
        (Rewrite("542_apply_rules", "FOR KEY SHARE SKIP LOCKED;", ";"),),
        races.test_operation_of_a_rule_includes_the_changes_of_a_claim_in_flight,
    ),
    Mutation(
        "claims under one limit take turns",
        (
            Rewrite(
                "544_rule_limits",
                "WHERE r.id = p_rule FOR NO KEY UPDATE SKIP LOCKED;",
                "WHERE r.id = p_rule;",
            ),
        ),
        races.test_concurrent_claims_of_two_queues_dont_exceed_a_limit,
    ),
    Mutation(
        "a sweep checks under lock that its jobs still wait",
        (
            Rewrite(
                "546_sweep",
                "FROM awa.lock_waiting_set(k.ids, k.lanes, k.seqs, k.slots) w,",
                "FROM (SELECT k.lanes, k.seqs) w(lanes, seqs),",
            ),
        ),
        races.test_sweep_leaves_a_job_that_was_claimed_after_it_had_matched,
    ),
    Mutation(
        "a release skips locked jobs",
        (Rewrite("546_sweep", "LIMIT wanted FOR UPDATE SKIP LOCKED", "LIMIT wanted"),),
        races.test_release_leaves_a_job_that_an_operator_is_cancelling,
    ),
    Mutation(
        "releases of one rule take turns",
        (
            Rewrite(
                "546_sweep",
                "WHERE r.id = holder FOR NO KEY UPDATE SKIP LOCKED;",
                "WHERE r.id = holder;",
            ),
        ),
        races.test_second_release_doesnt_pass_the_first,
    ),
)
