"""Guards of workflows."""

from functools import partial

from psycopg.errors import LockNotAvailable

from tests.concurrency import test_signal_races as signals
from tests.concurrency import test_workflow_races as races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

RECORD, ADVANCE = "workflows/record_steps", "workflows/advance_workflows"
LOCK = "PERFORM awa.lock_claims(p_lanes, p_claim_nos, p_seqs);"
READ = "PERFORM awa.pause_point('wake.before_read');"
CHECK = """due := ARRAY(SELECT deferred.job_id FROM awa.deferred_jobs deferred
    WHERE deferred.job_id = ANY (read_ids)
    AND CASE WHEN deferred.state = 'scheduled'
    AND NOT awa.awaits_turn(deferred.parent_step, deferred.run_at)
    THEN awa.can_continue(deferred.job_id, deferred.metadata -> '_awa_awaits', now_) END);"""
COUNTS = races.test_only_completions_count_and_each_only_once

MUTATIONS = (
    Mutation(
        "a record locks its claim",
        (Rewrite(RECORD, LOCK, ""),),
        races.test_rescue_waits_for_a_record_and_the_next_attempt_sees_it,
    ),
    Mutation(
        "a record checks its attempt after locking the claim",
        (
            Rewrite(RECORD, LOCK, ""),
            Rewrite(RECORD, "step_ids := ARRAY(", f"{LOCK} step_ids := ARRAY("),
        ),
        races.test_record_after_a_rescue_adds_nothing,
    ),
    Mutation(
        "an attempt that has ended records nothing",
        (Rewrite(RECORD, "entry.attempt = ANY (lost)", "false"),),
        races.test_record_after_a_rescue_adds_nothing,
    ),
    Mutation(
        "only new entries get children",
        (Rewrite(RECORD, "IF 0 = ANY (p_steps)", "IF false"),),
        races.test_repeated_record_creates_no_child_twice,
    ),
    Mutation(
        "a claim marks children as keyed",
        (
            Rewrite("lanes/claim_lane", "OR entry.parent_step IS NOT NULL", ""),
            Rewrite("lanes/claim_lane", "OR e.parent_step IS NOT NULL", ""),
        ),
        COUNTS,
    ),
    Mutation(
        "only completed children are counted",
        (Rewrite("ending/finish_with_outcomes", "AND j.outcome IN ('completed', 'recorded')", ""),),
        COUNTS,
    ),
    Mutation(
        "the inbox keeps the sum of the rows that were read",
        (Rewrite(ADVANCE, "HAVING sum(gone.delta) <> 0", "HAVING false"),),
        COUNTS,
    ),
    Mutation(
        "the result of a child is kept for its workflow",
        (Rewrite("ending/results", "PERFORM awa.keep_child_values(p_ids, p_values);", "NULL;"),),
        races.test_result_and_count_of_a_child_become_visible_together,
    ),
    Mutation(
        "the begin of a wait adds an unread row",
        (
            Rewrite(
                ADVANCE, "INSERT INTO awa.workflow_inbox (workflow_id) VALUES (new.job_id);", ""
            ),
        ),
        partial(races.race_with_the_wait, event="completed", event_first=True),
    ),
    Mutation(
        "a failed child adds an unread row",
        (
            Rewrite(
                "workflows/failed_children",
                "WHERE ended.state <> 'completed') parents",
                "WHERE false) parents",
            ),
        ),
        partial(races.race_with_the_wait, event="failed", event_first=False),
    ),
    Mutation(
        "a signal adds an unread row",
        (
            Rewrite(
                "workflows/signals",
                "INSERT INTO awa.workflow_inbox (workflow_id) VALUES (p_job_id);",
                "",
            ),
        ),
        partial(races.race_with_the_wait, event="signal", event_first=False),
    ),
    Mutation(
        "workflows are checked after their rows are deleted",
        (Rewrite(ADVANCE, CHECK, ""), Rewrite(ADVANCE, READ, f"read_ids := ids; {CHECK} {READ}")),
        races.test_check_sees_the_event_of_each_row_that_it_deletes,
    ),
    Mutation(
        "reading an inbox skips the rows that another session reads",
        (Rewrite(ADVANCE, "FOR UPDATE SKIP LOCKED) locked))", "FOR UPDATE) locked))"),),
        races.test_event_during_an_open_check_is_checked_by_another_session,
        database_error=LockNotAvailable,
    ),
    Mutation(
        "a wake-up doesn't wait for an operator",
        (Rewrite(ADVANCE, "FOR UPDATE SKIP LOCKED) locked WHERE", "FOR UPDATE) locked WHERE"),),
        races.test_workflow_that_an_operator_has_locked_is_woken_later,
        database_error=LockNotAvailable,
    ),
    Mutation(
        "a locked workflow gets a new unread row",
        (
            Rewrite(
                ADVANCE, "SELECT unnest(p_ids) EXCEPT SELECT unnest(woken.ids)", "SELECT 0 LIMIT 0"
            ),
        ),
        races.test_workflow_that_an_operator_has_locked_is_woken_later,
    ),
    Mutation(
        "a wake-up checks the state after locking",
        (Rewrite(ADVANCE, "WHERE locked.state = 'scheduled'", ""),),
        races.test_second_wake_up_does_not_cut_a_backoff_short,
    ),
    Mutation(
        "a wake-up removes the wait from the metadata",
        (Rewrite(ADVANCE, """|| '{"_awa_awaits": null}'""", ""),),
        races.test_snooze_after_a_wake_up_is_not_a_wait,
    ),
    Mutation(
        "a sender passes the barrier of its signal",
        (Rewrite("workflows/signals", "awa.pass_signal_gate(p_job_id, p_name)", "NULL"),),
        signals.test_workflow_does_not_give_up_while_a_sender_is_open,
    ),
    Mutation(
        "the barrier stays closed while the workflow ends",
        (Rewrite("workflows/signal_barriers", "IF NOT stays_closed THEN", "IF true THEN"),),
        partial(signals.test_sender_during_a_look_is_refused_if_it_is_the_last, ends=True),
    ),
    Mutation(
        "a signal that comes before the last look keeps the barrier open",
        (Rewrite("workflows/signal_barriers", "AND sent_at_s > p_ends_after_s", ""),),
        signals.test_signal_before_the_last_look_is_returned_and_keeps_the_barrier_open,
    ),
)
