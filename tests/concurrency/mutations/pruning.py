"""Guards of pruning."""

from psycopg.errors import DeadlockDetected

from tests.concurrency import (
    test_clear_races,
    test_prune_races,
)
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

MUTATIONS = (
    Mutation(
        "a slot is locked while its jobs are carried early",
        (Rewrite("lanes/clear_slot", "PERFORM awa.close_tables(p_slot);", ""),),
        test_clear_races.test_job_is_not_carried_during_a_claim,
    ),
    Mutation(
        "a slot isn't clear while a transaction writes into it",
        (Rewrite("lanes/clear_slot", "AND NOT had_writers", ""),),
        test_clear_races.test_job_committed_after_the_search_is_carried_in_the_next_round,
    ),
    Mutation(
        "a carried claim joins its row in the current slot",
        (Rewrite("lanes/carry", "AND NOT isempty(k.seqs)", "AND false"),),
        test_clear_races.test_claim_of_two_slots_counts_its_running_jobs_after_a_carry,
    ),
    Mutation(
        "a prune locks the tables in the same order as a claim",
        (
            Rewrite(
                "lanes/prune",
                "LOCK TABLE awa.lane_claims_%1$s, awa.ready_entries_%1$s,",
                "LOCK TABLE awa.ready_entries_%1$s, awa.lane_claims_%1$s,",
            ),
        ),
        test_prune_races.test_prune_waits_for_a_running_claim_without_blocking_it,
        database_error=DeadlockDetected,
    ),
    Mutation(
        "a prune checks under its lock for rows that are newer than the count",
        (
            Rewrite(
                "lanes/prune",
                "IF awa.has_newer_rows(p_slot, count_snapshot) THEN RETURN 'busy'; END IF;",
                "",
            ),
        ),
        test_prune_races.test_job_committed_after_the_count_prevents_the_prune,
    ),
    Mutation(
        "a prune checks under its lock for attempts that ended after the count",
        (
            Rewrite(
                "lanes/prune",
                "IF awa.has_closures_at(p_slot, live, p_keep_from) THEN RETURN 'young'; END IF;",
                "",
            ),
        ),
        test_prune_races.test_job_completed_after_the_count_is_kept_for_the_retention,
    ),
    Mutation(
        "a prune checks for recent completions again after the count",
        (
            Rewrite(
                "lanes/prune",
                "IF awa.has_closures_since(p_slot, p_keep_from) THEN RETURN 'young'; END IF;\n    "
                "SELECT array_agg",
                "SELECT array_agg",
            ),
        ),
        test_prune_races.test_job_completed_just_before_the_count_is_kept_for_the_retention,
    ),
    Mutation(
        "a prune copies live jobs",
        (Rewrite("lanes/prune", "PERFORM awa.carry_live(p_slot, live_lanes, live);", ""),),
        test_prune_races.test_job_claimed_after_the_count_is_carried_as_running,
    ),
    Mutation(
        "a prune doesn't copy jobs that were moved after the count",
        (
            Rewrite(
                "lanes/carry",
                "ORDER BY t.first_seq DESC LIMIT 1), -1) < u.seq;",
                "LIMIT 0), -1) < u.seq;",
            ),
        ),
        test_prune_races.test_job_moved_after_the_count_is_not_carried,
    ),
    Mutation(
        "a prune copies the heads of lanes",
        (
            Rewrite(
                "lanes/prune",
                "    PERFORM awa.carry_heads(p_slot, awa.lanes_headed_in(p_slot, NULL));\n",
                "",
            ),
        ),
        test_prune_races.test_head_of_a_lane_is_carried_into_the_current_slot,
    ),
    Mutation(
        "a slot is truncated only when no snapshot from before the copy is left",
        (
            Rewrite(
                "lanes/prune",
                "IF awa.is_pinned(retired.retired_txid, retired.seen_at) THEN RETURN 'pinned'; "
                "END IF;",
                "",
            ),
        ),
        test_prune_races.test_dump_started_before_a_prune_contains_the_carried_jobs,
    ),
    Mutation(
        "a slot without live jobs is truncated only when every reader sees that they have left",
        (
            Rewrite(
                "lanes/prune",
                "IF awa.is_pinned(retired.retired_txid, retired.seen_at) THEN RETURN 'pinned'; "
                "END IF;",
                "",
            ),
        ),
        test_prune_races.test_dump_started_before_a_job_left_its_slot_contains_the_job,
    ),
    Mutation(
        "only transactions that began before the retirement keep a slot",
        (
            Rewrite(
                "lanes/slot_evidence",
                "\n           AND coalesce(a.xact_start, '-infinity') <= p_seen_at",
                "",
            ),
        ),
        test_prune_races.test_transaction_started_after_a_slot_was_retired_does_not_prevent_its_prune,
    ),
    Mutation(
        "only a later transaction can record that the retirement is committed",
        (
            Rewrite(
                "lanes/prune",
                "seen_at = NULL, counted = count_snapshot",
                "seen_at = clock_timestamp(), counted = count_snapshot",
            ),
        ),
        test_prune_races.test_slot_is_not_truncated_in_the_transaction_that_retires_it,
    ),
    Mutation(
        "a slot isn't truncated in the transaction that retires it",
        (
            Rewrite(
                "lanes/prune",
                "IF retired.retired_txid = pg_current_xact_id_if_assigned() THEN RETURN 'more'; "
                "END IF;",
                "",
            ),
        ),
        test_prune_races.test_slot_is_not_truncated_in_the_transaction_that_retires_it,
    ),
    Mutation(
        "copied rows are deleted, so that older snapshots still see them",
        (
            Rewrite(
                "lanes/prune",
                "    PERFORM awa.carry_heads(p_slot, awa.lanes_headed_in(p_slot, NULL));\n",
                "    PERFORM awa.carry_heads(p_slot, awa.lanes_headed_in(p_slot, NULL));\n"
                "    EXECUTE format('TRUNCATE awa.ready_entries_%s', p_slot);\n",
            ),
        ),
        test_prune_races.test_dump_started_before_a_prune_contains_the_carried_jobs,
    ),
    Mutation(
        "a retired slot is checked for newer rows before it is truncated",
        (
            Rewrite(
                "lanes/prune",
                "IF awa.has_newer_rows(p_slot, retired.counted) THEN",
                "IF false THEN",
            ),
        ),
        test_prune_races.test_job_written_late_into_a_retired_slot_is_carried,
    ),
    Mutation(
        "heads are copied in steps",
        (
            Rewrite(
                "lanes/prune",
                "heads_limit constant int := 500;",
                "heads_limit constant int := 5000;",
            ),
        ),
        test_prune_races.test_heads_are_carried_in_steps_of_at_most_500_locks,
    ),
    Mutation(
        "a prune reads the slot's tables before its state",
        (
            Rewrite(
                "lanes/prune",
                "    is_empty := awa.slot_is_empty(p_slot);\n",
                "    is_empty := false;\n",
            ),
        ),
        test_prune_races.test_second_prune_skips_a_slot_that_is_being_truncated,
    ),
)
