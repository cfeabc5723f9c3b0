"""Guards of resume lanes."""

import psycopg

from tests.concurrency import test_resume_lanes as races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

LANES = "shared/resume_lanes"

MUTATIONS = (
    Mutation(
        "a claim closes only a lane that it has locked",
        (Rewrite(LANES, "CONTINUE WHEN NOT FOUND;", ""),),
        races.test_lane_stays_open_while_a_job_enters,
        psycopg.errors.LockNotAvailable,
    ),
    Mutation(
        "a claim looks for jobs again after it has locked the lane",
        (Rewrite(LANES, "0, 1)).walked = 0 THEN", "0, 1)).walked >= 0 THEN"),),
        races.test_lane_stays_open_if_a_job_has_just_entered,
    ),
    Mutation(
        "an entering job opens the lane",
        (Rewrite(LANES, "l SET is_closed = false", "l SET is_closed = l.is_closed"),),
        races.test_job_waits_for_the_claim_that_closes_its_lane,
    ),
    Mutation(
        "a job that doesn't go first leaves its resume lane, which may be closed",
        (Rewrite("ending/finish_with_outcomes", "l.copy = awa.resume_copy()", "false"),),
        races.test_job_that_has_lost_its_key_does_not_enter_a_closed_lane,
    ),
)
