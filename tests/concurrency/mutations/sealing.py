"""Guards of the seal, and of claims that leave the closed slots out."""

from tests.concurrency import test_sealed_slots as races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

MUTATIONS = (
    Mutation(
        "a lane with pending jobs isn't settled",
        (Rewrite("lanes/claim_lane", "AND isempty(head.owed)", ""),),
        races.test_pending_job_of_a_closed_slot_is_claimed,
    ),
    Mutation(
        "a settled head's snapshot shows all jobs of the closed slots",
        (Rewrite("lanes/claim_lane", "AND pg_snapshot_xmin(head.seen) > ring.sealed_txid", ""),),
        races.test_late_job_of_a_closed_slot_is_claimed,
    ),
    Mutation(
        "a settled head's cursor is past all jobs of the closed slots",
        (Rewrite("lanes/claim_lane", "AND head.cursor > ring.sealed_seq", ""),),
        races.test_job_of_a_closed_slot_is_claimed_after_one_of_the_current_slot,
    ),
    Mutation(
        "a settled head is in the current slot",
        (Rewrite("lanes/claim_lane", "ring.current_slot = only_slot AND", ""),),
        races.test_head_of_a_closed_slot_is_not_settled,
    ),
    Mutation(
        "a claim reads all slots unless its lane is settled",
        (Rewrite("lanes/claim_lane", "EXIT WHEN is_settled OR only_slot IS NULL;", "EXIT;"),),
        races.test_claim_notices_a_rotation_after_its_plan,
    ),
    Mutation(
        "a rotation ends the seal",
        (Rewrite("lanes/rotate", ", sealed_txid = NULL, sealed_seq = NULL", ""),),
        races.test_rotation_ends_the_seal,
    ),
    Mutation(
        "a seal locks the ring",
        (Rewrite("lanes/rotate", "FROM awa.ring g FOR UPDATE", "FROM awa.ring g"),),
        races.test_seal_waits_for_a_rotation_in_another_session,
    ),
    Mutation(
        "a seal waits for the rotation's commit",
        (Rewrite("lanes/rotate", "OR ring.last_txid = pg_current_xact_id()", ""),),
        races.test_rotation_is_not_sealed_before_its_commit,
    ),
    Mutation(
        "a seal reads the sessions again",
        (Rewrite("lanes/rotate", "PERFORM pg_stat_clear_snapshot();", ""),),
        races.test_seal_reads_the_sessions_again,
    ),
    Mutation(
        "a seal waits for old snapshots",
        (Rewrite("lanes/rotate", "awa.is_pinned(ring.last_txid, clock_timestamp())", "false"),),
        races.test_old_snapshot_delays_the_seal,
    ),
    Mutation(
        "a seal waits for writers of the closed slots",
        (Rewrite("lanes/rotate", "awa.has_writers(s.slot)", "false"),),
        races.test_open_enqueue_into_a_closed_slot_delays_the_seal,
    ),
    Mutation(
        "a seal covers its own transaction",
        (Rewrite("lanes/rotate", ", pg_current_xact_id()),", "),"),),
        races.test_seal_covers_the_jobs_of_its_own_transaction,
    ),
    Mutation(
        "a restore ends the seal",
        (Rewrite("lanes/recover", "sealed_txid = NULL, sealed_seq = NULL,", ""),),
        races.test_slots_are_sealed_again_after_a_restore,
    ),
    Mutation(
        "a claim from a settled lane leaves the closed slots out",
        (Rewrite("lanes/claim_lane", "is_settled OR only_slot", "only_slot"),),
        races.test_claim_from_a_settled_lane_opens_only_the_current_slot,
    ),
    Mutation(
        "an idle lane gets a head that settles it",
        (Rewrite("lanes/claim_lane", "AND can_settle", "AND false"),),
        races.test_idle_lane_is_settled_with_one_head,
    ),
    Mutation(
        "an idle lane is settled only once",
        (Rewrite("lanes/claim_lane", "only_slot IS NULL AND p_slot", "p_slot"),),
        races.test_idle_lane_is_settled_with_one_head,
    ),
    Mutation(
        "an idle lane is settled only by a snapshot beyond the seal",
        (Rewrite("lanes/claim_lane", "AND can_settle", ""),),
        races.test_idle_lane_gets_no_head_until_its_snapshot_is_beyond_the_seal,
    ),
    Mutation(
        "an idle lane is settled only without pending jobs",
        (Rewrite("lanes/claim_lane", "can_settle AND isempty(pending)", "can_settle"),),
        races.test_idle_lane_gets_no_head_while_a_job_is_pending,
    ),
    Mutation(
        "an idle lane is settled only by a caller that has seen the seal",
        (Rewrite("lanes/claim_lane", "AND p_slot = open_slot", ""),),
        races.test_idle_lane_gets_no_head_from_a_caller_that_ignores_the_seal,
    ),
    Mutation(
        "a seal covers the last job of each lane",
        (Rewrite("lanes/rotate", "entry.lane_seq DESC", "entry.lane_seq"),),
        races.test_seal_covers_the_last_job_of_every_lane_and_closed_slot,
    ),
    Mutation(
        "a seal leaves the jobs of the current slot out",
        (Rewrite("lanes/rotate", "WHERE closed.slot <> ring.current_slot", ""),),
        races.test_backlog_of_the_current_slot_does_not_delay_settling,
    ),
)
