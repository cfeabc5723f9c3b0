"""Guards of operations on workflows and their children."""

from tests.concurrency import test_compensation_races as races
from tests.concurrency import test_family_races as family_races
from tests.concurrency import test_key_races as key_races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

FAILED, RETRY, CHORES = "workflows/failed_children", "workflows/retry_children", "workflows/chores"
SIGNALS, ON_CANCEL, CONTINUE = (
    "workflows/signals",
    "workflows/on_cancel",
    "workflows/continue_workflows",
)
LOCK = "SELECT step.rest INTO unlocked FROM awa.lock_jobs_set(workflows, p_ended => true) step;"

MUTATIONS = (
    Mutation(
        "the retry of a child locks its workflow",
        (Rewrite(RETRY, LOCK, "unlocked := '{}';"),),
        family_races.test_workflow_is_not_claimed_while_its_child_is_retried,
    ),
    Mutation(
        "a child isn't retried while its workflow runs",
        (Rewrite(RETRY, "IN (SELECT unnest(unlocked))", "IS NULL"),),
        family_races.test_child_is_not_retried_while_its_workflow_runs,
    ),
    Mutation(
        "a child whose failure was handled isn't retried",
        (Rewrite(RETRY, "handled.key = step.key || '!' OFFSET 0", "false OFFSET 0"),),
        family_races.test_retry_sees_that_the_failure_was_handled_meanwhile,
    ),
    Mutation(
        "the retry of a child checks the workflows above a failed one",
        (Rewrite(RETRY, "THEN finished.parent_step END", "THEN NULL::bigint END"),),
        family_races.test_retry_sees_that_a_workflow_further_up_has_handled_it,
    ),
    *(
        Mutation(name, (rewrite,), family_races.test_failure_waits_for_a_retried_descendant)
        for name, rewrite in {
            "a retried descendant delays a failure": Rewrite(FAILED, ", 'await'", ""),
            "a descendant is awaited until it ends": Rewrite(CHORES, "unnest(to_await)", "0"),
        }.items()
    ),
    Mutation(
        "the child of a cancelled workflow isn't retried",
        (Rewrite(RETRY, "THEN 'workflow_cancelled'", "THEN NULL"),),
        family_races.test_child_is_not_retried_if_its_workflow_is_cancelled_first,
    ),
    Mutation(
        "a child waits for the operation that revives its workflow",
        (Rewrite(RETRY, "IN (SELECT unnest(reviving))", "IS NULL"),),
        family_races.test_children_wait_for_the_undo_of_their_workflow_in_the_same_chunk,
    ),
    Mutation(
        "cancelling children locks their workflow",
        (Rewrite(CHORES, "FOR KEY SHARE SKIP LOCKED", ""),),
        family_races.test_undo_waits_while_the_children_are_being_cancelled,
    ),
    Mutation(
        "children are only cancelled while their workflow is",
        (Rewrite(CHORES, "WHERE (given.workflow_id IN (SELECT unnest(ended))) IS TRUE", ""),),
        family_races.test_children_stay_if_their_workflow_returns_first,
    ),
    Mutation(
        "the children of a locked workflow are examined again",
        (Rewrite(CHORES, "(given.workflow_id IN (SELECT unnest(busy))) IS TRUE", "false"),),
        family_races.test_children_are_cancelled_after_a_retry_that_is_rolled_back,
    ),
    *(
        Mutation(
            f"a {left_out} child of a cancelled workflow is examined again",
            (Rewrite(CHORES, "IN ('claimed', 'locked')", f"= '{kept}'"),),
            family_races.test_child_that_is_claimed_first_is_cancelled_when_it_waits_again,
        )
        for left_out, kept in (("claimed", "locked"), ("locked", "claimed"))
    ),
    Mutation(
        "a cancelled workflow is recognised by its journal",
        (
            Rewrite(
                FAILED,
                "FILTER (WHERE ended.state = 'cancelled')",
                "FILTER (WHERE ended.state = 'cancelled' AND ended.metadata ? '_awa_awaits')",
            ),
        ),
        family_races.test_cancelling_finds_children_that_are_being_recorded,
    ),
    Mutation(
        "children that are about to be retried count as waiting",
        (Rewrite(FAILED, "'restore', 'retry', ", ""),),
        family_races.test_retried_workflow_that_replays_before_the_leader_waits,
    ),
    Mutation(
        "a workflow is checked when its children have been examined",
        (Rewrite(CHORES, "FROM ended\n        UNION", "FROM ended WHERE false\n        UNION"),),
        family_races.test_workflow_wakes_if_the_leader_retries_none_of_its_children,
    ),
    Mutation(
        "a journal is deleted after its running children have ended",
        (Rewrite("workflows/delete_journals", "blocker.action = 'cancel'", "false"),),
        family_races.test_result_that_arrives_during_an_erasure_is_deleted,
    ),
    Mutation(
        "a compensation locks its workflow",
        (Rewrite(ON_CANCEL, "FOR SHARE SKIP LOCKED", ""),),
        races.test_retry_does_not_pass_a_compensation_that_has_begun,
    ),
    Mutation(
        "the compensation of a locked workflow is tried again",
        (Rewrite(ON_CANCEL, "AND chore.workflow_id <> ALL (busy)", ""),),
        races.test_workflow_that_an_operation_holds_is_compensated_later,
    ),
    Mutation(
        "a compensated workflow isn't retried",
        (Rewrite(ON_CANCEL, "AND step.type = 'handled' AND", "AND false AND"),),
        races.test_retry_does_not_pass_a_compensation_that_has_begun,
    ),
    Mutation(
        "a sender finds the key that it has waited for",
        (Rewrite(SIGNALS, "IF FOUND THEN refused := NULL; RETURN; END IF;", "signal_id := NULL;"),),
        races.test_two_senders_of_one_key_send_one_signal,
    ),
    Mutation(
        "a workflow that continues keeps the signals that it hasn't received",
        (
            Rewrite(
                CONTINUE,
                "AND signal.id IN (SELECT step.signal_id",
                "AND EXISTS (SELECT step.signal_id",
            ),
        ),
        races.test_signals_that_come_while_a_workflow_continues_are_received_once,
    ),
    Mutation(
        "the retry of a child locks the permit that its workflow has borrowed",
        (
            Rewrite(
                "workflows/regain_keys",
                "'release'\n                FOR SHARE SKIP LOCKED",
                "'release'",
            ),
        ),
        key_races.test_borrowed_permit_is_not_freed_beside_an_open_retry,
    ),
    Mutation(
        "a circle is only broken while all of its jobs still wait",
        (Rewrite("workflows/key_waits", "@> (p_ids || p_members)", "@> p_ids"),),
        key_races.test_circle_that_an_operator_is_ending_is_left_alone,
    ),
)
