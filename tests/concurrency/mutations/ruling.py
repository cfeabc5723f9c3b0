"""Guards of rules."""

from psycopg.errors import LockNotAvailable

from tests.concurrency import test_rule_races as races
from tests.concurrency import test_value_races as values
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

MUTATIONS = (
    Mutation(
        "a claim locks the rules before it reads them",
        (Rewrite("claiming/claim", "LOCK TABLE awa.rules, ", "LOCK TABLE "),),
        races.test_creator_waits_for_a_claim_that_has_missed_the_rule,
    ),
    Mutation(
        "a claim applies the rules to the jobs that it has locked",
        (Rewrite("lanes/claim_lane", "IF p_ruled AND o_jobs > 0 THEN", "IF false THEN"),),
        races.test_jobs_of_a_promotion_and_a_retry_in_flight_are_held,
    ),
    Mutation(
        "a claim checks again that a rule hasn't ended before it changes jobs",
        (
            Rewrite(
                "rules/apply_rules",
                "WHERE stored.id = p_rule AND stored.ended_at IS NULL",
                "WHERE stored.id = p_rule",
            ),
        ),
        races.test_rule_that_has_ended_changes_no_more_jobs,
    ),
    Mutation(
        "closing a rule waits for the claims that change jobs",
        (Rewrite("rules/apply_rules", "FOR KEY SHARE SKIP LOCKED;", ";"),),
        races.test_operation_of_a_rule_includes_the_changes_of_a_claim_in_flight,
    ),
    Mutation(
        "claims under one limit take turns",
        (
            Rewrite(
                "rules/rule_limits",
                "WHERE rule.id = p_rule FOR NO KEY UPDATE SKIP LOCKED;",
                "WHERE rule.id = p_rule;",
            ),
        ),
        races.test_concurrent_claims_of_two_queues_dont_exceed_a_limit,
    ),
    Mutation(
        "a claim renews reservations only if it can lock their rule",
        (Rewrite("rules/quotas", "IF FOUND THEN", "IF true THEN"),),
        values.test_renewal_of_reservations_does_not_wait_for_a_claim_that_has_the_rule,
        database_error=LockNotAvailable,
    ),
    Mutation(
        "a sweep checks under lock that its jobs still wait",
        (
            Rewrite(
                "rules/sweep",
                "FROM awa.lock_waiting_set(to_lock.ids, to_lock.lanes, to_lock.seqs, to_lock.slots) locked,",
                "FROM (SELECT to_lock.lanes, to_lock.seqs) locked(lanes, seqs),",
            ),
        ),
        races.test_sweep_leaves_a_job_that_was_claimed_after_it_had_matched,
    ),
    Mutation(
        "a release skips locked jobs",
        (Rewrite("rules/sweep", "LIMIT wanted FOR UPDATE SKIP LOCKED", "LIMIT wanted"),),
        races.test_release_leaves_a_job_that_an_operator_is_cancelling,
        database_error=LockNotAvailable,
    ),
    Mutation(
        "releases of one rule take turns",
        (
            Rewrite(
                "rules/sweep",
                "WHERE stored.id = holder FOR NO KEY UPDATE SKIP LOCKED;",
                "WHERE stored.id = holder;",
            ),
        ),
        races.test_second_release_doesnt_pass_the_first,
    ),
    Mutation(
        "a claim that sees its own rows doesn't see those of running transactions",
        (
            Rewrite(
                "lanes/claim_lane",
                "generate_series(old_xmax, own_txid - 1)",
                "generate_series(old_xmax, 0)",
            ),
        ),
        values.test_snapshot_with_the_own_transaction_hides_the_running_ones,
    ),
    Mutation(
        "a head never forgets that its transaction's rows were claimed",
        (
            Rewrite(
                "lanes/claim_lane",
                "IF p_ruled OR pg_snapshot_xmax(old_snapshot) > pg_snapshot_xmax(claim_snapshot)",
                "IF p_ruled",
            ),
        ),
        values.test_released_job_is_claimed_once_if_its_rule_ends_in_the_same_transaction,
    ),
    Mutation(
        "a claim gives no turns while another has the lane",
        (Rewrite("rules/let_through", "NOT p_progress.is_busy AND", ""),),
        values.test_noisy_jobs_dont_pass_those_of_a_lane_that_another_claim_has,
    ),
    Mutation(
        "a turn waits for the older jobs that the sweep has locked",
        (Rewrite("rules/fair", "CASE WHEN NOT p_is_clear THEN", "CASE WHEN false THEN"),),
        values.test_later_jobs_of_a_tenant_dont_pass_those_that_the_sweep_has_locked,
    ),
    Mutation(
        "the watcher commits a new value before the sweep locks its jobs",
        (Rewrite("rules/sweep", "RETURN p_limit;", ""),),
        values.test_claims_know_a_new_value_before_the_sweep_locks_its_jobs,
    ),
    Mutation(
        "the watcher releases jobs whose value isn't in force",
        (Rewrite("rules/watch", "PERFORM awa.release_calm_values(rule.id);", ""),),
        values.test_job_that_a_claim_holds_after_its_value_became_calm_is_released,
    ),
    Mutation(
        "a turn is good for one attempt",
        (Rewrite("rules/match_rules", "AND ruled.run_at = matched.run_at", ""),),
        values.test_retry_of_a_probe_is_held,
    ),
    Mutation(
        "a turn ends with the state of its value",
        (Rewrite("rules/match_rules", "AND ruled.at >= matched.since", ""),),
        values.test_wave_that_hasnt_started_is_held_when_the_breaker_opens_again,
    ),
    Mutation(
        "a breaker counts an attempt once",
        (Rewrite("rules/breaker_evidence", "WHERE owned @> given.seq OFFSET 0", "OFFSET 0"),),
        values.test_attempt_that_is_ended_twice_counts_once,
    ),
    Mutation(
        "counting running jobs deletes only the rows that it has read",
        (Rewrite("rules/rule_limits", "AND known @> ended.lane_seq", ""),),
        values.test_count_of_running_jobs_keeps_the_attempt_of_a_concurrent_claim,
    ),
    Mutation(
        "closing a rule waits for the watcher",
        (Rewrite("rules/watch", "FOR KEY SHARE SKIP LOCKED;", ";"),),
        values.test_closing_a_rule_deletes_the_value_that_the_watcher_is_adding,
    ),
)
