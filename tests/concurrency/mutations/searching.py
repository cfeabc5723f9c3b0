"""Guards of a worker that serves all queues."""

from tests.concurrency import test_own_kinds as races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.mutations.passing import CLAIM
from tests.concurrency.stage import Rewrite

KINDS = "claiming/own_kinds"

MUTATIONS = (
    Mutation(
        "a claim for some kinds takes no others",
        (Rewrite(CLAIM, "p_among => claimable.among", "p_among => NULL"),),
        races.test_passed_jobs_are_claimed_once_by_their_own_worker,
    ),
    Mutation(
        "a search settles a position only after its transactions have ended",
        (Rewrite(KINDS, "p_mark < pg_snapshot_xmin(seen)", "true"),),
        races.test_position_is_not_settled_while_its_enqueue_is_open,
    ),
    Mutation(
        "arrivals include the transactions that were open",
        (Rewrite("lanes/lane_arrivals", "AND job.txid = enqueue.txid", "AND false"),),
        races.test_enqueue_that_was_open_during_a_search_arrives_later,
    ),
    Mutation(
        "a claim for some kinds sees the jobs that it has taken back",
        (Rewrite(KINDS, "taken_back > 0 OR", ""),),
        races.test_claim_takes_the_jobs_that_another_application_has_returned,
    ),
    Mutation(
        "it leaves the jobs with unknown arguments",
        (Rewrite("claiming/unknown_kinds", "NOT job.errors -> -1 ? 'arguments'", "true"),),
        races.test_claim_leaves_a_job_that_was_returned_for_an_argument,
    ),
    Mutation(
        "a search goes back to late jobs",
        (Rewrite(KINDS, "int8range(0, lane.read_to)", "int8range(0, 0)"),),
        races.test_search_returns_to_a_job_that_it_could_not_see,
    ),
)
