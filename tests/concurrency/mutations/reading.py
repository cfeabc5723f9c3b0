"""Guards of the views, and guards that can be tested with a single session."""

from collections.abc import Awaitable, Callable
from functools import partial

from tests.concurrency import test_claim_and_move, test_open_transactions, test_spans
from tests.concurrency.mutations.base import Mutation, RaceTest
from tests.concurrency.stage import Actor, Rewrite, Stage
from tests.core.engine import test_ageing, test_isolation, test_relocate, test_rotate


def _alone(test: Callable[[Actor], Awaitable[None]]) -> RaceTest:
    """Use a test with a single session as the test of a mutation."""

    async def on_stage(stage: Stage) -> None:
        await test(await stage.actor())

    return on_stage


async def _refused(actor: Actor) -> None:
    await test_isolation.test_engine_functions_reject_isolation_levels_above_read_committed(
        actor, "enqueue", "repeatable read"
    )


MUTATIONS = (
    Mutation(
        "the views show pending jobs as waiting",
        (
            Rewrite(
                "lanes/lane_waiting",
                "unnest(h.owed) g",
                "unnest(h.owed * '{}'::int8multirange) g",
            ),
        ),
        test_claim_and_move.test_pending_job_is_shown_as_waiting,
    ),
    Mutation(
        "the views show late jobs as waiting",
        (
            Rewrite(
                "lanes/lane_waiting",
                "AND NOT pg_visible_in_snapshot(k.txid, h.seen) OFFSET 0",
                "AND false OFFSET 0",
            ),
        ),
        test_open_transactions.test_late_job_is_shown_as_waiting,
    ),
    Mutation(
        "the views show a job once that is both pending and late",
        (Rewrite("lanes/lane_waiting", "AND NOT e.lane_seq <@ h.owed", ""),),
        test_open_transactions.test_pending_range_around_an_open_enqueue_is_claimed_once,
    ),
    Mutation(
        "lookups by id find pending jobs",
        (Rewrite("lanes/lane_waiting_by_id", "OR r.lane_seq <@ h.owed", ""),),
        test_claim_and_move.test_pending_job_is_shown_as_waiting,
    ),
    Mutation(
        "lookups by id find late jobs",
        (
            Rewrite(
                "lanes/lane_waiting_by_id", "NOT pg_visible_in_snapshot(r.txid, h.seen)", "false"
            ),
        ),
        test_open_transactions.test_late_job_is_shown_as_waiting,
    ),
    Mutation(
        "isolation levels with a fixed snapshot are rejected",
        (Rewrite("shared/isolation", "NOT IN ('read committed', 'read uncommitted')", "= 'any'"),),
        _alone(_refused),
    ),
    Mutation(
        "the waiting time starts again when a job moves to another lane",
        (Rewrite("lanes/leave_lane", "p_txid, now_,", "p_txid, k.ready_at,"),),
        _alone(test_ageing.test_ageing_does_not_undo_a_lowered_priority),
    ),
    Mutation(
        "a span locks only the wanted jobs",
        (Rewrite("changing/lock_waiting", "r.lane_seq <@ g.wanted", "true"),),
        test_spans.test_locking_a_span_leaves_the_jobs_in_between_to_workers,
    ),
    Mutation(
        "the tombstones of a span count",
        (Rewrite("lanes/still_waiting", "r.lane_seq <@ h.dead", "h.dead IS NULL"),),
        partial(test_spans.test_jobs_that_have_left_a_span_are_not_locked_again, every=2),
    ),
    Mutation(
        "a span moves only the wanted jobs",
        (Rewrite("lanes/leave_lane", "e.lane_seq <@ m.wanted", "true"),),
        partial(test_spans.test_operation_changes_only_its_own_jobs_of_a_span, kind="move_queue"),
    ),
    Mutation(
        "jobs of several lanes are moved by ranges, whose order is that of the jobs",
        (Rewrite("lanes/leave_lane", "p_lanes[1] = ALL (p_lanes) AND", "true OR"),),
        _alone(test_relocate.test_jobs_moved_from_several_lanes_keep_their_order),
    ),
    Mutation(
        "jobs of several lanes keep their order when they are moved",
        (Rewrite("lanes/leave_lane", "ORDER BY first_seq OFFSET", "ORDER BY lane_id OFFSET"),),
        _alone(test_relocate.test_jobs_moved_from_several_lanes_keep_their_order),
    ),
    Mutation(
        "the original queue and priority are recorded once",
        (
            Rewrite(
                "lanes/leave_lane",
                "ELSE m.stamp || k.metadata END",
                "ELSE k.metadata || m.stamp END",
            ),
        ),
        _alone(test_relocate.test_metadata_records_the_original_queue_and_priority_once),
    ),
    Mutation(
        "the ring rotates only into an empty slot",
        (
            Rewrite(
                "lanes/rotate",
                " AND awa.slot_is_empty(s.slot)",
                "",
            ),
        ),
        _alone(test_rotate.test_rotation_is_blocked_while_the_next_slot_holds_jobs),
    ),
)
