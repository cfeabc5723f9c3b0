-- core/schema/functions/enqueueing/enqueue_many.sql
DROP FUNCTION IF EXISTS
    awa.insert_jobs(xid8, timestamptz, bigint[], bytea[], json[], awa.job_options[]);

-- core/schema/functions/enqueueing/replace_holder.sql
DROP FUNCTION IF EXISTS awa.replace_holder(xid8, bigint, bytea, json, int, timestamptz),
    awa.replace_deferred(xid8, bigint, json, int, timestamptz),
    awa.replace_ready(xid8, int, bigint, smallint, json, int, timestamptz);

-- core/schema/functions/enqueueing/debounce.sql
DROP FUNCTION IF EXISTS awa.is_served(text);

-- core/schema/functions/lanes/claim_steps.sql
DROP FUNCTION IF EXISTS awa.window_among_tombstones(int, bigint);

-- core/schema/functions/lanes/claim_lane.sql
DROP FUNCTION IF EXISTS awa.begin_claim, awa.take_new,
    awa.claim_lane(uuid, int, int, timestamptz, timestamptz, boolean, boolean),
    awa.claim_lane(uuid, int, int, timestamptz, timestamptz, boolean, boolean, boolean);

-- core/schema/functions/canonical/claim_lane.sql
DROP FUNCTION IF EXISTS awa.claim_lane(uuid, int, int, timestamptz, timestamptz, boolean, boolean),
    awa.claim_lane(uuid, int, int, timestamptz, timestamptz, boolean, boolean, boolean);

-- core/schema/functions/claiming/queue_limits.sql
DROP FUNCTION IF EXISTS awa.limit_claim(text, int);

-- core/schema/functions/claiming/claim.sql
DROP FUNCTION IF EXISTS awa.claim_note(awa.claimed_job, int, int, boolean, float8, timestamptz);
DROP FUNCTION IF EXISTS awa.order_lanes(awa.lanes[], int);
DROP FUNCTION IF EXISTS awa.claim_lane(int, int, uuid, timestamptz, timestamptz);
DROP FUNCTION IF EXISTS awa.claim_lane(uuid, int, int, timestamptz, timestamptz);
DROP FUNCTION IF EXISTS awa.claim_lane(uuid, int, int, timestamptz, timestamptz, boolean);

-- core/schema/functions/claiming/lane_pages.sql
DROP FUNCTION IF EXISTS awa.lane_page;

-- core/schema/functions/claiming/own_kinds.sql
DROP FUNCTION IF EXISTS awa.read_kinds;
DROP FUNCTION IF EXISTS awa.has_only_kinds;

-- core/schema/functions/ending/finish_with_outcomes.sql
DROP FUNCTION IF EXISTS awa.finish_with_outcomes(
    xid8, uuid, int[], bigint[], bigint[], text[], float8[], jsonb[], jsonb[], uuid[]);

-- core/schema/functions/ending/finish.sql
DROP FUNCTION IF EXISTS awa.complete_keyed(uuid, int[], bigint[], bigint[], int8multirange);

-- core/schema/functions/lanes/attempts.sql
DROP FUNCTION IF EXISTS awa.own_positions(uuid, int[], bigint[], bigint[]);

-- core/schema/functions/canonical/attempts.sql
DROP FUNCTION IF EXISTS awa.own_positions(uuid, int[], bigint[], bigint[]);

-- core/schema/functions/upkeep/promote.sql
DROP FUNCTION IF EXISTS awa.make_ready(xid8, bigint[]);
DROP FUNCTION IF EXISTS awa.enter_lanes(xid8, bigint[]), awa.enter_lanes(xid8, bigint[], boolean);

-- batch/sql/undo_changes.sql
DROP FUNCTION IF EXISTS awa.undo_changes(uuid, bigint[], int[], bigint[], smallint[]);
DROP FUNCTION IF EXISTS awa.values_to_restore(uuid, bigint[], int[], bigint[], smallint[]);

-- core/schema/functions/changing/cancel_one.sql
DROP FUNCTION IF EXISTS awa.cancel_deferred(bigint, text);

-- core/schema/functions/changing/retry_finished.sql
DROP FUNCTION IF EXISTS awa.retry_of(awa.locked_job, text, timestamptz, int, timestamptz);
DROP FUNCTION IF EXISTS awa.retry_locked(
    bigint[], int[], bigint[], smallint[], int, float8, bigint, bigint, timestamptz, boolean);
DROP FUNCTION IF EXISTS awa.take_ended_keys, awa.drop_ended_keys;

-- core/schema/functions/upkeep/runtimes.sql
DROP FUNCTION IF EXISTS awa.heartbeat(uuid, timestamptz, int[], bigint[], bigint[], jsonb[],
                                      jsonb[]);

-- core/schema/functions/upkeep/age_lanes.sql
DROP FUNCTION IF EXISTS awa.age_lanes(float8, timestamptz);

-- rules/sql/actions.sql
DROP FUNCTION IF EXISTS awa.lock_held(uuid, bigint, text, bigint);

-- rules/sql/match_rules.sql
DROP FUNCTION IF EXISTS awa.rule_filter;
DROP FUNCTION IF EXISTS awa.args_verdict(json, jsonb, jsonpath, boolean);
DROP FUNCTION IF EXISTS awa.match_rules;

-- rules/sql/apply_rules.sql
DROP FUNCTION IF EXISTS awa.hold_jobs(uuid, bigint[], int[], bigint[], smallint[], text);

-- rules/sql/rule_limits.sql
DROP FUNCTION IF EXISTS awa.room_in_limit;
DROP FUNCTION IF EXISTS awa.exempt_from_limit(uuid, int, bigint[], bigint);
DROP FUNCTION IF EXISTS awa.count_starts(uuid, int, int8multirange, bigint);
DROP FUNCTION IF EXISTS awa.let_through(text, int);

-- rules/sql/let_through.sql
DROP FUNCTION IF EXISTS awa.release_for_claim(text, int, int, timestamptz, boolean, int),
    awa.release_for_claim(text, int, int, timestamptz, boolean, int, text[]);

-- rules/sql/operation_holds.sql
DROP FUNCTION IF EXISTS awa.holds_at_full_speed;
DROP FUNCTION IF EXISTS awa.begins_with_held_flood, awa.are_all_held, awa.head_has_jobs;

-- rules/sql/sweep.sql
DROP FUNCTION IF EXISTS awa.sweep_lane;
DROP FUNCTION IF EXISTS awa.release_jobs(bigint[]);

-- rules/sql/held_pages.sql
DROP FUNCTION IF EXISTS awa.read_held;
DROP FUNCTION IF EXISTS awa.reads_only_labels;

-- rules/sql/held_ranges.sql
DROP FUNCTION IF EXISTS awa.pass_held, awa.read_ahead;

-- rules/sql/claim_under_rules.sql
DROP FUNCTION IF EXISTS
    awa.claim_under_rules(text, int, uuid, timestamptz, float8, boolean, boolean, awa.lanes[], int,
                          int, awa.claimed_job),
    awa.claim_under_rules(text, int, uuid, timestamptz, float8, boolean, boolean, awa.lanes[], int,
                          int, awa.claimed_job, text[], jsonb);

-- rules/sql/breaker.sql
DROP FUNCTION IF EXISTS awa.step_breaker;
DROP FUNCTION IF EXISTS awa.send_wave(awa.rule_values, boolean);

-- rules/sql/breaker_verdict.sql
DROP FUNCTION IF EXISTS awa.failing_values, awa.failed_positions, awa.enough_jobs_fail;

-- workflows/sql/signals.sql
DROP FUNCTION IF EXISTS awa.signal(bigint, text, json, text),
                        awa.send_signal(bigint, text, json, text);

-- core/schema/functions/lanes/prune.sql
DROP FUNCTION IF EXISTS awa.thin_slot;

-- batch/sql/duplicates.sql
DROP FUNCTION IF EXISTS awa.compared_value(text, text[], json);

-- batch/sql/consequences.sql
DROP FUNCTION IF EXISTS awa.queue_workers(text);

-- batch/sql/submit_batch_operation.sql
DROP FUNCTION IF EXISTS awa.submit_batch_operation(
    text, jsonb, jsonb, boolean, text, int, int, text, timestamptz, bigint);
DROP FUNCTION IF EXISTS awa.submit_batch_operation(
    text, jsonb, jsonb, boolean, text, int, int, text, timestamptz, bigint, boolean);

-- cron/sql/declarations.sql
DROP FUNCTION IF EXISTS awa.declare_schedule(text, text, text, text, text, int, text, text, json,
                                             jsonb, timestamptz);

-- cron/sql/dynamic.sql
DROP FUNCTION IF EXISTS awa.set_schedule(text, text, int, text, text, int, text, text, timestamptz,
                                         timestamptz, timestamptz, timestamptz[]);
DROP FUNCTION IF EXISTS awa.schedule_outcome(awa.cron_jobs, text, text, text, text, text);
DROP FUNCTION IF EXISTS awa.change_schedules(text, text, text, text, text, text, text, text);

-- rules/sql/match_helpers.sql
DROP FUNCTION IF EXISTS awa.rule_value(text, text, text, text[], json);

-- rules/sql/rules.sql
DROP FUNCTION IF EXISTS awa.attempts_under;

-- batch/sql/approvals.sql
DROP FUNCTION IF EXISTS awa.note_preview(uuid, bigint, jsonb, text);

-- batch/sql/deprecated.sql
DROP FUNCTION IF EXISTS awa.since_left, awa.why_not_as_left;
DROP FUNCTION IF EXISTS awa.refuse_skipped_trial();

-- core/schema/functions/compatibility/former_names.sql
DROP FUNCTION IF EXISTS awa.as_before, awa.only_stamps, awa.stand_at, awa.ways_out,
    awa.what_changes, awa.with_more, awa.cancel_losers, awa.check_outlasting, awa.choose_jobs,
    awa.follow_workflows, awa.judge_values, awa.listed_jobs, awa.may_lose_job, awa.name_rescued,
    awa.unhindered_compensations, awa.wake_sleepers;
DROP FUNCTION IF EXISTS awa.cancellation, awa.finish_variously, awa.values_after_attempt;
