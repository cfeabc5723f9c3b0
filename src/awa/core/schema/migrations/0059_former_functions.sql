-- Drops the functions and triggers of earlier releases that the definitions no longer create.
--
-- Each function is named with its signature, which spares an application's overloads. Nothing
-- cascades, so an object that depends on one of them stops the migration. `awa migrate` names that
-- object, and passes the grants of a dropped function to its successor.

DROP TRIGGER IF EXISTS enforce_trial ON awa.batch_operations;
DROP TRIGGER IF EXISTS enforce_undo_count ON awa.batch_operations;
DROP TRIGGER IF EXISTS enforce_undo_search ON awa.batch_operations;
DROP TRIGGER IF EXISTS enforce_failed_workflows ON awa.batch_operations;
DROP TRIGGER IF EXISTS keep_halting ON awa.finished_jobs;
DROP TRIGGER IF EXISTS forget_version ON awa.cron_jobs;

DO $$
DECLARE
    caller regprocedure;
BEGIN
    -- In some releases, the standard bodies of these functions call one that is dropped below. They
    -- stay empty until the definitions replace them.
    FOR caller IN
        SELECT DISTINCT p.oid FROM pg_proc p
          JOIN pg_depend d ON d.classid = 'pg_proc'::regclass AND d.objid = p.oid
          JOIN pg_proc called ON d.refclassid = d.classid AND d.refobjid = called.oid
         WHERE p.pronamespace = 'awa'::regnamespace
           AND (p.proname, called.proname) IN (('pause_point', 'stand_at'),
                                               ('check_waiting', 'why_not_as_left'),
                                               ('record_change', 'add_job_change'))
    LOOP
        EXECUTE format('CREATE OR REPLACE FUNCTION %s(%s) RETURNS %s LANGUAGE plpgsql AS %L',
                       caller::regproc, pg_get_function_arguments(caller),
                       pg_get_function_result(caller), 'BEGIN END');
    END LOOP;

    -- These signatures still exist, but had other results or parameter names before 1.2.0.
    IF (SELECT max(m.version) FROM awa.schema_migrations m) < 58 THEN
        DROP FUNCTION IF EXISTS
            awa.attempts_under(uuid, uuid),
            awa.holds_at_full_speed(text),
            awa.pass_held(awa.lanes, bigint, int, boolean),
            awa.queue_workers(text),
            awa.read_ahead(awa.lanes, awa.held_ranges, bigint, int, boolean),
            awa.read_held(awa.lanes, awa.held_ranges, int8multirange, int, boolean, boolean),
            awa.read_kinds(int, text[], bigint, int),
            awa.rule_filter(jsonb),
            awa.sweep_lane(int, bigint, int, uuid[]);
    END IF;
    IF pg_get_function_result(to_regprocedure('awa.unique_of(bigint, text, text)'))
       NOT LIKE '%is_debounced%' THEN
        DROP FUNCTION awa.unique_of(bigint, text, text);
    END IF;
END $$;

-- One statement, so that an error names all dependent objects.
DROP ROUTINE IF EXISTS
    -- Functions of 1.2.0 that its programs don't call
    awa.add_job_change(bigint, text, text, text[]),
    awa.change_jobs(bigint[], int[], bigint[], smallint[], jsonb[]),
    awa.claim(bpchar, int, uuid, float8, text[], jsonb),
    awa.claim(text, int, uuid, float8),
    awa.edit_jobs(bigint[], int[], bigint[], smallint[], jsonb, uuid),
    awa.edited_recipe(bytea, text, json, json),
    awa.enqueue_alike(text, text, text[], int, timestamptz, int, text[], jsonb, text),
    awa.enqueue_and_wake(text, json, text, int, timestamptz, int, text[], jsonb, text, bigint,
        text, timestamptz),
    awa.enqueue_bounded_ticks(text[], timestamptz[], text[], timestamptz[]),
    awa.enqueue_limited(text, text[], text[], smallint[], timestamptz[], smallint[], jsonb[],
        jsonb[], text[], text[], smallint[]),
    awa.enqueue_many(text, text[], text[], smallint[], timestamptz[], smallint[], jsonb[],
        jsonb[], text[]),
    awa.enqueue_unique(text, json, text, int, timestamptz, int, text[], jsonb, text, jsonb, text,
        int),
    awa.enqueue_unique_many(text, text[], text[], smallint[], timestamptz[], smallint[], jsonb[],
        jsonb[], text[], jsonb[], text[], smallint[]),
    awa.forget_schedule_version(),
    awa.has_runtime_without_relay(),
    awa.has_unconfirmed_items(uuid),
    awa.is_replaceable(bigint, jsonb, timestamptz, timestamptz),
    awa.jobs_to_search(text, bigint, bigint),
    awa.keep_halting(),
    awa.letter_retry(text, int, timestamptz),
    awa.load_journals(bigint[], bigint[], timestamptz),
    awa.put_back(uuid, bigint[], int[], bigint[], smallint[]),
    awa.read_journals(bigint[], bigint[], timestamptz),
    awa.record_change(bigint, text, text),
    awa.why_edit_stays(jsonb, smallint, json, smallint),
    -- Functions that only the releases before 1.2.0 have
    awa.age_lanes(float8, timestamptz),
    awa.are_all_held(int, int8multirange, uuid[]),
    awa.args_verdict(json, jsonb, jsonpath, boolean),
    awa.as_before(jsonb, jsonb),
    awa.begin_claim(int, boolean),
    awa.begins_with_held_flood(awa.lanes, uuid[], bigint),
    awa.cancel_deferred(bigint, text),
    awa.cancel_losers(bigint[]),
    awa.cancellation(text),
    awa.change_schedules(text, text, text, text, text, text, text, text),
    awa.check_outlasting(bigint[], timestamptz),
    awa.choose_jobs(awa.rule_values, int),
    awa.claim_lane(uuid, int, int, timestamptz, timestamptz),
    awa.claim_lane(uuid, int, int, timestamptz, timestamptz, boolean),
    awa.claim_lane(uuid, int, int, timestamptz, timestamptz, boolean, boolean),
    awa.claim_lane(uuid, int, int, timestamptz, timestamptz, boolean, boolean, boolean),
    awa.claim_note(awa.claimed_job, int, int, boolean, float8, timestamptz),
    awa.claim_under_rules(text, int, uuid, timestamptz, float8, boolean, boolean, awa.lanes[],
        int, int, awa.claimed_job),
    awa.claim_under_rules(text, int, uuid, timestamptz, float8, boolean, boolean, awa.lanes[],
        int, int, awa.claimed_job, text[], jsonb),
    awa.compared_value(text, text[], json),
    awa.complete_keyed(uuid, int[], bigint[], bigint[], int8multirange),
    awa.count_starts(uuid, int, int8multirange, bigint),
    awa.declare_schedule(text, text, text, text, text, int, text, text, json, jsonb, timestamptz),
    awa.enough_jobs_fail(awa.rules, bigint, timestamptz, int),
    awa.enter_lanes(xid8, bigint[]),
    awa.enter_lanes(xid8, bigint[], boolean),
    awa.exempt_from_limit(uuid, int, bigint[], bigint),
    awa.failed_positions(uuid, bigint, timestamptz),
    awa.failing_values(awa.rules, awa.rule_tallies),
    awa.failing_values(awa.rules, bigint[]),
    awa.finish_variously(xid8, uuid, int[], bigint[], bigint[], text[], float8[], jsonb[],
        jsonb[], uuid[]),
    awa.finish_with_outcomes(xid8, uuid, int[], bigint[], bigint[], text[], float8[], jsonb[],
        jsonb[], uuid[]),
    awa.follow_workflows(bigint[], int),
    awa.has_only_kinds(awa.lanes[], text[], int),
    awa.head_has_jobs(int),
    awa.heartbeat(uuid, timestamptz, int[], bigint[], bigint[], jsonb[], jsonb[]),
    awa.hold_jobs(uuid, bigint[], int[], bigint[], smallint[], text),
    awa.insert_jobs(xid8, timestamptz, bigint[], bytea[], json[], awa.job_options[]),
    awa.is_served(text),
    awa.let_through(text, int),
    awa.limit_claim(text, int),
    awa.listed_jobs(bigint[], text[]),
    awa.lock_held(uuid, bigint, text, bigint),
    awa.make_ready(xid8, bigint[]),
    awa.match_rules(int, int8multirange, bigint[]),
    awa.name_rescued(bigint[], uuid[]),
    awa.note_preview(uuid, bigint, jsonb, text),
    awa.only_stamps(jsonb),
    awa.order_lanes(awa.lanes[], int),
    awa.own_positions(uuid, int[], bigint[], bigint[]),
    awa.reads_only_labels(awa.rules),
    awa.refuse_skipped_trial(),
    awa.release_for_claim(text, int, int, timestamptz, boolean, int),
    awa.release_jobs(bigint[]),
    awa.replace_deferred(xid8, bigint, json, int, timestamptz),
    awa.replace_holder(xid8, bigint, bytea, json, int, timestamptz),
    awa.replace_ready(xid8, int, bigint, smallint, json, int, timestamptz),
    awa.retry_locked(bigint[], int[], bigint[], smallint[], int, float8, bigint, bigint,
        timestamptz, boolean),
    awa.retry_of(awa.locked_job, text, timestamptz, int, timestamptz),
    awa.room_in_limit(uuid, jsonb),
    awa.rule_value(text, text, text, text[], json),
    awa.schedule_outcome(awa.cron_jobs, text, text, text, text, text),
    awa.send_signal(bigint, text, json, text),
    awa.send_wave(awa.rule_values, boolean),
    awa.set_schedule(text, text, int, text, text, int, text, text, timestamptz, timestamptz,
        timestamptz, timestamptz[]),
    awa.signal(bigint, text, json, text),
    awa.since_left(uuid, bigint[], int[], bigint[], smallint[]),
    awa.stand_at(text),
    awa.step_breaker(awa.rule_values, boolean),
    awa.submit_batch_operation(text, jsonb, jsonb, boolean, text, int, int, text, timestamptz,
        bigint),
    awa.submit_batch_operation(text, jsonb, jsonb, boolean, text, int, int, text, timestamptz,
        bigint, boolean),
    awa.sweep_lane(int, bigint, int),
    awa.take_new(int, awa.lane_head, int, boolean),
    awa.thin_slot(int, bigint, int),
    awa.undo_changes(uuid, bigint[], int[], bigint[], smallint[]),
    awa.unhindered_compensations(bigint[]),
    awa.values_after_attempt(text, jsonb, jsonb, int, uuid, timestamptz, timestamptz, smallint,
        bytea, jsonb, jsonb, awa.attempts),
    awa.values_to_restore(uuid, bigint[], int[], bigint[], smallint[]),
    awa.wake_sleepers(awa.rule_values, int),
    awa.ways_out(int[], text, int),
    awa.what_changes(text, smallint, text, smallint),
    awa.why_not_as_left(text, smallint, bigint, smallint, text, smallint, bigint, smallint),
    awa.window_among_tombstones(int, bigint),
    awa.with_more(jsonb, jsonb, smallint);
