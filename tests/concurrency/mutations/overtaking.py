"""Guards of an operation that has gone ahead of an older one."""

from tests.concurrency import test_overtaking as races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

MUTATIONS = (
    Mutation(
        "a hold with a higher priority keeps its jobs before its first step",
        (Rewrite("batch/waits", "e.hold_jobs AND e.is_due", "false AND e.is_due"),),
        races.test_move_leaves_the_jobs_of_a_paused_hold_with_a_higher_priority,
    ),
    Mutation(
        "a hold records the operations that it passes",
        (Rewrite("batch/waits", "WHERE o.hold_jobs AND", "WHERE false AND"),),
        races.test_resumed_move_leaves_the_jobs_of_a_hold_that_has_passed_it,
    ),
    Mutation(
        "an overtaken operation waits whatever its priority",
        (Rewrite("batch/waits", " OR awa.has_overtaken(other.id, p_id)", ""),),
        races.test_resumed_move_leaves_the_jobs_of_a_hold_that_has_passed_it,
    ),
    Mutation(
        "an operation doesn't wait for one that it has overtaken",
        (Rewrite("batch/waits", "NOT awa.has_overtaken(o.id, e.id) AND NOT", "NOT"),),
        races.test_chosen_order_applies_between_equal_priorities,
    ),
    Mutation(
        "a wait that would close a circle doesn't begin",
        (Rewrite("batch/waits", " AND NOT awa.is_held_up_by(e.waits_for, o.id)", ""),),
        races.test_edit_does_not_begin_to_wait_for_a_move_that_it_holds_up,
    ),
    Mutation(
        "a wait ends when it has become part of a circle",
        (Rewrite("batch/waits", "AND NOT awa.is_held_up_by(other.waits_for, p_id)", ""),),
        races.test_edit_stops_waiting_for_a_move_that_it_holds_up,
    ),
)
