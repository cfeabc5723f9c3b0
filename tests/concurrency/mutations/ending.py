"""Guards of the end of an attempt."""

from tests.concurrency import test_concurrency_keys, test_ending_twice, test_settling
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

MUTATIONS = (
    Mutation(
        "finish locks the claim rows",
        (Rewrite("lanes/attempts", "c.slot FOR UPDATE OF c)", "c.slot)"),),
        test_ending_twice.test_second_finish_of_an_attempt_waits_and_changes_nothing,
    ),
    Mutation(
        "finish reads closures in a new statement after its locks",
        (
            Rewrite(
                "lanes/attempts", "ORDER BY c.lane_id, c.claim_no, c.slot FOR UPDATE OF c)", ")"
            ),
            Rewrite(
                "lanes/attempts",
                "WHERE p_runtime IS NULL OR c.runtime_id = p_runtime\n",
                "WHERE p_runtime IS NULL OR c.runtime_id = p_runtime FOR UPDATE OF c\n",
            ),
        ),
        test_ending_twice.test_second_finish_of_an_attempt_waits_and_changes_nothing,
    ),
    Mutation(
        "finish opens the partitions of all its slots",
        (Rewrite("lanes/attempts", "WHEN min(k.slot) = max(k.slot)", "WHEN true"),),
        test_concurrency_keys.test_jobs_of_two_slots_hand_on_their_permits,
    ),
    Mutation(
        "an ended attempt is not ended again",
        (
            Rewrite(
                "lanes/attempts",
                "c.seqs * requested.seqs - coalesce(",
                "c.seqs * requested.seqs - '{}'::int8multirange * coalesce(",
            ),
        ),
        test_ending_twice.test_rescue_ignores_an_attempt_that_has_just_finished,
    ),
    Mutation(
        "a single completion locks its claim row",
        (Rewrite("lanes/attempts", "@> p_seq FOR UPDATE;", "@> p_seq;"),),
        test_ending_twice.test_single_completion_waits_for_a_rescue_and_changes_nothing,
    ),
    Mutation(
        "a single completion doesn't end an ended attempt",
        (Rewrite("lanes/attempts", "AND x.seqs @> p_seq);", "AND false);"),),
        test_ending_twice.test_single_completion_waits_for_a_rescue_and_changes_nothing,
    ),
    Mutation(
        "a single completion ends only an attempt of its runtime",
        (Rewrite("lanes/attempts", "AND c.runtime_id = p_runtime AND", "AND"),),
        test_ending_twice.test_finish_waits_for_a_single_completion_and_changes_nothing,
    ),
    Mutation(
        "a single completion releases a unique key",
        (Rewrite("lanes/attempts", "k.job_id = job.job_id AND", "false AND"),),
        test_ending_twice.test_single_completion_releases_a_unique_key,
    ),
    Mutation(
        "a finish after a rescue changes nothing",
        (Rewrite("lanes/attempts", "c.slot FOR UPDATE OF c)", "c.slot)"),),
        test_ending_twice.test_late_finish_of_a_rescued_attempt_changes_nothing,
    ),
    Mutation(
        "a rescue records follow-ups only for jobs that it failed itself",
        (Rewrite("upkeep/rescue", " WHERE u.seq = ANY (failed)", ""),),
        test_ending_twice.test_job_failed_by_its_worker_leaves_no_pending_follow_up,
    ),
    Mutation(
        "a heartbeat takes the same locks as finish",
        (
            Rewrite(
                "upkeep/runtimes",
                "    PERFORM awa.lock_claims(p_lanes, p_claim_nos, p_seqs);\n",
                "",
            ),
        ),
        test_ending_twice.test_heartbeat_does_not_record_an_attempt_that_is_ending,
    ),
    Mutation(
        "a rescue checks dead runtimes again for claims that were committed later",
        (
            Rewrite(
                "upkeep/rescue",
                "(p_by_deadline OR r.state <> 'alive')",
                "(p_by_deadline OR r.ended_at = p_now)",
            ),
        ),
        test_ending_twice.test_claim_committed_after_its_runtime_was_declared_dead_is_rescued,
    ),
    Mutation(
        "a claim checks its runtime after getting its transaction id",
        (
            Rewrite(
                "claiming/claim",
                "IF NOT FOUND THEN PERFORM awa.require_alive(p_runtime); END IF;",
                "",
            ),
            Rewrite(
                "claiming/claim",
                "FOREACH lane",
                "PERFORM awa.require_alive(p_runtime); FOREACH lane",
            ),
        ),
        test_settling.test_claim_that_started_before_its_runtime_ended_is_rejected,
    ),
    Mutation(
        "settling a runtime depends on transactions and not on time",
        (
            Rewrite(
                "upkeep/rescue",
                "r.settle_from <= pg_snapshot_xmin(pg_current_snapshot())",
                "r.ended_at < now_ - interval '1 hour'",
            ),
        ),
        test_settling.test_claim_committed_days_after_its_runtime_ended_is_rescued,
    ),
    Mutation(
        "settling a runtime uses a transaction id and not the end of a snapshot",
        (
            Rewrite(
                "upkeep/rescue",
                "SET settle_from = pg_current_xact_id()",
                "SET settle_from = pg_snapshot_xmax(pg_current_snapshot())",
            ),
        ),
        test_settling.test_rescue_waits_for_a_claim_whose_transaction_id_is_beyond_its_snapshot,
    ),
)
