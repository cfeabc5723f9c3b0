"""Guards that tell a job that kills its worker from its neighbours."""

from tests.concurrency import test_crashes as races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite


def _judging(guard, old, new, test):
    return Mutation(guard, (Rewrite("upkeep/crashes", old, new),), test)


MUTATIONS = (
    Mutation(
        "a shared crash doesn't count as an attempt",
        (Rewrite("ending/finish_with_outcomes", "p_error -> 'counts' = 'false'", "false"),),
        races.test_shared_crashes_use_no_attempts_and_blame_nobody,
    ),
    Mutation(
        "a deadline counts only if the worker has outlived it",
        (Rewrite("upkeep/rescue", "r.heartbeat_at >= o.deadline_at", "true"),),
        races.test_deadline_after_a_crash_does_not_count_against_the_job,
    ),
    _judging(
        "only a suspect that runs alone is a culprit",
        "r.runs_alone AND ",
        "",
        races.test_suspect_is_not_blamed_while_others_may_have_run,
    ),
    _judging(
        "a reported crash hands back jobs that hadn't started",
        "u.lane_seq <> ALL (r.started)",
        "false",
        races.test_reported_crash_hands_back_the_jobs_that_had_not_started,
    ),
    _judging(
        "a suspect that waits for its turn gets no crash",
        "u.lane_seq <> ALL (r.suspects)",
        "false",
        races.test_suspect_that_waited_for_its_turn_gets_no_crash,
    ),
    _judging(
        "a cleared suspect is spared only during the turn of another",
        " AND r.watched = ANY (p_seqs)",
        "",
        races.test_cleared_suspect_gets_a_crash_only_outside_the_turn_of_another,
    ),
    _judging(
        "a worker that shuts down has no culprit",
        "NOT r.stopping AND r.runs_alone",
        "r.runs_alone",
        races.test_worker_that_is_killed_during_its_shutdown_casts_no_suspicion,
    ),
    _judging(
        "old crashes are forgotten",
        "interval '1 day'",
        "interval '1 year'",
        races.test_crashes_are_forgotten_after_a_day,
    ),
    _judging(
        "the crash of a worker that isolates nobody counts",
        "WHEN r.suspects IS NULL THEN",
        "WHEN false THEN",
        races.test_attempts_of_an_older_worker_count_because_it_isolates_nobody,
    ),
)
