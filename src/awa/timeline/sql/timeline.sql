-- Sets the reason of the changes in this transaction.
CREATE OR REPLACE FUNCTION awa.set_reason(p_reason text) RETURNS text
LANGUAGE sql VOLATILE RETURN set_config('awa.reason', p_reason, true);

-- Appends an event to the timeline, and deletes some that are older than a year. Without an actor
-- or a reason, the settings of the transaction apply. `p_at` dates an event in the past.
-- index: events (at, id) and primary key
CREATE OR REPLACE FUNCTION awa.add_event(p_action text, p_subject text, p_queues text[],
                                         p_details jsonb, p_actor text, p_reason text,
                                         p_at timestamptz DEFAULT NULL) RETURNS void
LANGUAGE sql VOLATILE AS $$
    DELETE FROM awa.events e WHERE e.id IN (
        SELECT o.id FROM awa.events o WHERE o.at < now() - interval '366 days'
         ORDER BY o.at LIMIT 10 FOR UPDATE SKIP LOCKED);
    INSERT INTO awa.events (at, actor, action, subject, queues, reason, details)
    VALUES (least(p_at, clock_timestamp()), coalesce(p_actor, awa.actor()), p_action, p_subject, p_queues,
            coalesce(p_reason, nullif(current_setting('awa.reason', true), '')),
            coalesce(p_details, '{}'));
$$;

-- Returns an object with all but the given keys removed.
CREATE OR REPLACE FUNCTION awa.only_keys(p_object jsonb, p_keys text[]) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN (SELECT coalesce(jsonb_object_agg(k, p_object -> k), '{}')
              FROM unnest(p_keys) k WHERE p_object ? k);
END $$;

-- Appends an event about an operation or a rule, with the parts of its filter and spec that can't
-- contain personal data.
CREATE OR REPLACE FUNCTION awa.add_selection_event(
    p_action text, p_id uuid, p_filter jsonb, p_spec jsonb, p_details jsonb, p_actor text,
    p_reason text) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    named constant text[] := awa.filter_fields('public');
    numbers_of_rule constant text[] := ARRAY(
        SELECT f.key FROM jsonb_each(CASE WHEN p_details ? 'rule_action' THEN p_spec END) f
         WHERE jsonb_typeof(f.value) IN ('number', 'boolean'));
    queues text[];
BEGIN
    IF p_filter ?| '{queue,queues}' THEN
        queues := ARRAY(
            SELECT DISTINCT q #>> '{}' FROM jsonb_path_query(
                jsonb_build_array(p_filter -> 'queue', p_filter -> 'queues', p_spec -> 'queue'),
                '$[*] ? (@.type() == "string")') q);
    END IF;
    PERFORM awa.add_event(p_action, p_id::text, queues, p_details || jsonb_build_object(
        'filter', awa.only_keys(p_filter, named),
        'more_conditions', ARRAY(SELECT k FROM jsonb_object_keys(p_filter - named) k),
        'spec', awa.only_keys(p_spec, '{queue,priority,max_attempts,run_at,shift_seconds,'
                                      'spread_seconds,operation_id,per,cost}' || numbers_of_rule)),
        p_actor, p_reason);
END $$;

CREATE OR REPLACE FUNCTION awa.add_submission_event() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.add_selection_event('operation.submitted', new.id, new.filter, new.spec,
                                    jsonb_strip_nulls(jsonb_build_object(
                                        'op_kind', new.op_kind, 'continues', new.continues)),
                                    new.submitted_by, new.reason);
    RETURN NULL;
END $$;

-- Triggers fire in the order of their names, and this one comes before a request for approval.
CREATE OR REPLACE TRIGGER add_to_timeline AFTER INSERT ON awa.batch_operations
    FOR EACH ROW WHEN (new.state = 'pending') EXECUTE FUNCTION awa.add_submission_event();

CREATE OR REPLACE FUNCTION awa.add_operation_event() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    operation jsonb := (SELECT jsonb_build_object(
        'op_kind', o.op_kind, 'filter', o.filter, 'spec', o.spec, 'processed', o.processed,
        'skipped', o.skipped, 'errored', o.errored)
      FROM awa.batch_operations o WHERE o.id = new.operation_id);
    happened constant text := CASE
        WHEN new.action IS NOT NULL THEN new.action
        WHEN new.from_state = new.to_state THEN 'changed'
        WHEN new.from_state = 'paused' AND new.to_state IN ('pending', 'scanning', 'running')
            THEN 'resumed'
        WHEN new.to_state NOT IN ('pending', 'scanning', 'running') THEN new.to_state END;
    details jsonb;
BEGIN
    IF happened IS NULL THEN RETURN NULL; END IF;  -- the submission, or a step of the runner
    operation := coalesce(operation, new.changes, '{}');  -- the event of a purge describes it
    details := awa.only_keys(operation, '{op_kind,processed,skipped,errored}');
    IF happened = 'changed' THEN
        details := details || jsonb_build_object('changes', new.changes);
    END IF;
    PERFORM awa.add_selection_event('operation.' || happened, new.operation_id,
                                    coalesce(operation -> 'filter', '{}'), operation -> 'spec',
                                    details, new.actor, new.reason);
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER timeline AFTER INSERT ON awa.batch_operation_events
    FOR EACH ROW EXECUTE FUNCTION awa.add_operation_event();

CREATE OR REPLACE FUNCTION awa.add_hold_event() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF tg_op = 'INSERT' THEN
        PERFORM awa.add_event('operation.all_held', 'all', NULL, NULL, new.held_by, new.reason);
    ELSE
        PERFORM awa.add_event('operation.all_released', 'all', NULL, NULL, new.released_by,
                              new.released_reason);
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER timeline AFTER INSERT OR UPDATE OF released_at
    ON awa.batch_operation_holds FOR EACH ROW EXECUTE FUNCTION awa.add_hold_event();

-- The hold of an operation with hold_jobs is a part of that operation, and has no events here.
CREATE OR REPLACE FUNCTION awa.add_rule_event() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    -- Of the old and the new spec, only the fields that can't contain personal data.
    specs constant jsonb := (
        SELECT jsonb_agg((SELECT coalesce(jsonb_object_agg(f.key, f.value), '{}')
                            FROM jsonb_each(s.spec) f
                           WHERE jsonb_typeof(f.value) IN ('number', 'boolean')
                              OR f.key IN ('queue', 'per', 'cost')) ORDER BY s.place)
          FROM jsonb_array_elements(new.changes -> 'spec') WITH ORDINALITY s(spec, place));
    changes constant jsonb := awa.only_keys(new.changes, '{expires_at}')
                              || jsonb_strip_nulls(jsonb_build_object('spec', specs));
BEGIN
    PERFORM awa.add_selection_event(
                'rule.' || new.event, r.id, r.filter, r.spec,
                jsonb_build_object('rule_action', r.action, 'expires_at', r.expires_at)
                || jsonb_strip_nulls(jsonb_build_object('changes', nullif(changes, '{}'))),
                new.actor, new.reason)
       FROM awa.rules r WHERE r.id = new.rule_id AND r.guards_up_to IS NULL;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER timeline AFTER INSERT ON awa.rule_events
    FOR EACH ROW EXECUTE FUNCTION awa.add_rule_event();

CREATE OR REPLACE FUNCTION awa.add_job_event() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    job record;
BEGIN
    SELECT j.queue, j.kind INTO job FROM awa.find_job(new.job_id) j;
    PERFORM awa.add_event(
        'job.' || CASE awa.change_code(new.change) WHEN 'given' THEN 'reprioritised'
                  WHEN 'confirmed' THEN 'cancelled_again'
                  ELSE awa.change_code(new.change) END,
        new.job_id::text, array_remove(ARRAY[job.queue], NULL),
        jsonb_build_object('change', new.change, 'kind', job.kind), new.actor, NULL);
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER timeline AFTER INSERT ON awa.job_changes
    FOR EACH ROW EXECUTE FUNCTION awa.add_job_event();

-- A queue without a row has the default settings, so inserting or deleting the row changes them.
CREATE OR REPLACE FUNCTION awa.add_queue_events() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    name constant text := coalesce(new.queue, old.queue);
    limits constant text[] := '{max_running,rate_limit,rate_period_s}';
    defaults constant jsonb := '{"paused": false, "enqueue_shards": 1, "dlq_enabled": false,
        "max_running": null, "rate_limit": null, "rate_period_s": null}';
    before constant jsonb := CASE tg_op WHEN 'INSERT' THEN defaults ELSE to_jsonb(old) END;
    after constant jsonb := CASE tg_op WHEN 'DELETE' THEN defaults ELSE to_jsonb(new) END;
BEGIN
    IF before -> 'paused' <> after -> 'paused' AND new.paused THEN
        PERFORM awa.add_event('queue.paused', name, ARRAY[name], NULL, new.paused_by,
                              new.paused_reason);
    ELSIF before -> 'paused' <> after -> 'paused' THEN
        PERFORM awa.add_event('queue.resumed', name, ARRAY[name],
                              awa.only_keys(before, '{paused_at,paused_by}'), NULL, NULL);
    END IF;
    PERFORM awa.add_event(s.action, name, ARRAY[name], awa.only_keys(after, s.columns)
                          || jsonb_build_object('before', awa.only_keys(before, s.columns)),
                          NULL, NULL)
       FROM (VALUES ('queue.limited', limits), ('queue.configured', '{enqueue_shards}'),
                    ('queue.configured', '{dlq_enabled}')) s(action, columns)
      WHERE awa.only_keys(before, s.columns) <> awa.only_keys(after, s.columns);
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER timeline AFTER INSERT OR UPDATE OR DELETE ON awa.queue_meta
    FOR EACH ROW EXECUTE FUNCTION awa.add_queue_events();

CREATE OR REPLACE FUNCTION awa.add_schedule_events() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.add_event(
                'schedule.' || e.happened, new.name,
                ARRAY[coalesce(new.options ->> 'queue', 'default')],
                awa.only_keys(to_jsonb(new), '{app,cron_expr,every_s,timezone}'),
                CASE e.happened WHEN 'paused' THEN new.paused_by END, NULL)
       FROM (VALUES
             ('created', tg_op = 'INSERT'),
             ('changed', (old.cron_expr, old.timezone, old.args::text, old.options)
                         <> (new.cron_expr, new.timezone, new.args::text, new.options)
                         OR tg_op = 'UPDATE' AND (old.start_at, old.end_at)
                            IS DISTINCT FROM (new.start_at, new.end_at)
                         OR old.app = '' AND (old.every_s, old.missed, old.jitter_s)
                            IS DISTINCT FROM (new.every_s, new.missed, new.jitter_s)),
             ('paused', old.paused_at IS NULL AND new.paused_at IS NOT NULL),
             ('resumed', old.paused_at IS NOT NULL AND new.paused_at IS NULL),
             ('retired', old.retired_at IS NULL AND new.retired_at IS NOT NULL),
             ('restored', old.retired_at IS NOT NULL AND new.retired_at IS NULL)
            ) e(happened, is_true)
      WHERE e.is_true;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER timeline
    AFTER INSERT OR UPDATE OF cron_expr, timezone, args, options, paused_at, retired_at
    ON awa.cron_jobs FOR EACH ROW
    WHEN (current_setting('awa.many_schedules', true) IS DISTINCT FROM 'on')
    EXECUTE FUNCTION awa.add_schedule_events();

CREATE OR REPLACE FUNCTION awa.add_policy_event() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.add_event('policy.changed', 'approval', '{}',
                          to_jsonb(new) - '{id,at,login,reason}'::text[], NULL, new.reason);
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER timeline AFTER INSERT ON awa.approval_policies
    FOR EACH ROW EXECUTE FUNCTION awa.add_policy_event();
