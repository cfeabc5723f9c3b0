"""Guards of schedules."""

from tests.concurrency import test_backfill_races, test_cron_races, test_dynamic_races
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Rewrite

MUTATIONS = (
    Mutation(
        "only a leader that still sees a tick as the next one fires it",
        (Rewrite("cron/cron", "AND c.next_fire_at = p_seen ", ""),),
        test_cron_races.test_two_leaders_fire_a_tick_only_once,
    ),
    Mutation(
        "a paused schedule doesn't fire",
        (Rewrite("cron/cron", "AND c.paused_at IS NULL ", ""),),
        test_cron_races.test_schedule_paused_before_its_tick_fires_does_not_fire,
    ),
    Mutation(
        "a retired schedule doesn't fire",
        (Rewrite("cron/cron", "AND c.retired_at IS NULL ", ""),),
        test_cron_races.test_retired_schedule_does_not_fire,
    ),
    Mutation(
        "a schedule is locked while it fires",
        (Rewrite("cron/cron", "c.retired_at IS NULL FOR UPDATE;", "c.retired_at IS NULL;"),),
        test_cron_races.test_two_leaders_fire_a_tick_only_once,
    ),
    Mutation(
        "a backfill locks its schedule before it reads the times and the ticks",
        (Rewrite("cron/lock", "FOR UPDATE", ""),),
        test_backfill_races.test_backfill_during_a_change_of_the_times_enqueues_nothing,
    ),
    Mutation(
        "a tick is recorded together with its job",
        (
            Rewrite(
                "cron/cron", "SELECT e.name, e.tick,", "SELECT e.name, e.tick - interval '1 s',"
            ),
        ),
        test_backfill_races.test_backfill_leaves_out_the_tick_that_the_leader_is_firing,
    ),
    Mutation(
        "a backfilled tick doesn't fire",
        (Rewrite("cron/cron", "AND t.backfilled_at IS NOT NULL", "AND false"),),
        test_backfill_races.test_leader_leaves_out_the_ticks_that_were_backfilled,
    ),
    Mutation(
        "a schedule is locked while its queued ticks are enqueued",
        (Rewrite("cron/late_ticks", "IS NULL FOR UPDATE;", "IS NULL;"),),
        test_backfill_races.test_two_leaders_enqueue_the_ticks_of_an_interrupted_backfill_once,
    ),
    Mutation(
        "a leader locks the dynamic schedules that it fires",
        (Rewrite("cron/due_dynamic", "FOR UPDATE SKIP LOCKED", ""),),
        test_dynamic_races.test_two_leaders_fire_a_dynamic_schedule_once,
    ),
    Mutation(
        "a paused dynamic schedule doesn't fire",
        (Rewrite("cron/due_dynamic", "AND c.paused_at IS NULL", ""),),
        test_dynamic_races.test_other_schedules_tick_while_many_are_paused,
    ),
    Mutation(
        "a change of many schedules checks each again when it locks it",
        (Rewrite("cron/dynamic", "ORDER BY c.name FOR UPDATE", ""),),
        test_dynamic_races.test_change_of_many_leaves_a_schedule_that_no_longer_matches,
    ),
    Mutation(
        "a confirmed change of many schedules compares the locked ones with its preview",
        (Rewrite("cron/dynamic", "checksum <> p_checksum", "false"),),
        test_dynamic_races.test_confirmed_change_compares_its_schedules_again_under_their_locks,
    ),
    Mutation(
        "a schedule is resumed only with a tick of its present times",
        (Rewrite("cron/dynamic", "AND nexts ? awa.times_key(c)", ""),),
        test_dynamic_races.test_resume_leaves_a_schedule_whose_times_have_just_changed,
    ),
    Mutation(
        "new times enqueue the due ticks only if the leader hasn't",
        (
            Rewrite(
                "cron/dynamic",
                "(p_seen_next, p_seen_declared)",
                "(stored.next_fire_at, stored.declared_at)",
            ),
        ),
        test_dynamic_races.test_new_times_do_not_repeat_the_tick_that_the_leader_fires,
    ),
    Mutation(
        "no tick is after the end",
        (Rewrite("cron/cron", "awa.unless_after(p_next, schedule.end_at)", "p_next"),),
        test_dynamic_races.test_leader_fires_no_tick_after_an_end_that_it_has_not_read,
    ),
)
