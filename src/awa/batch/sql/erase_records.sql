-- Functions that erase values from the records of operations and rules. The records still show who
-- did what, when, why and to how many jobs. The audit trail refuses such changes, so these
-- functions run as the owner, and only for an erasure that has started.

-- Returns a filter or a spec with a placeholder for each value that can come from a job.
CREATE OR REPLACE FUNCTION awa.erased_values(p_doc jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE AS $$
    SELECT coalesce(jsonb_object_agg(f.key, CASE
               WHEN f.key = 'args_match' THEN to_jsonb('$.value == "(erased)"'::text)
               WHEN f.key = 'exclude' THEN (SELECT jsonb_agg(awa.erased_values(x))
                                              FROM jsonb_path_query(f.value, '$[*]') x)
               WHEN f.key IN ('context_in', 'metadata_in') AND jsonb_typeof(f.value) = 'array'
                   THEN (SELECT jsonb_agg(jsonb_build_object('path', x -> 'path',
                                                             'values', ARRAY['(erased)']))
                           FROM jsonb_path_query(f.value, '$[*]') x)
               WHEN f.key IN ('args_in', 'context_in', 'metadata_in')
                   THEN jsonb_build_object('path', f.value -> 'path', 'values', ARRAY['(erased)'])
               WHEN f.key IN ('args_contains', 'set') THEN coalesce(
                   (SELECT jsonb_object_agg(k, '(erased)'::text) FROM jsonb_object_keys(
                        CASE jsonb_typeof(f.value) WHEN 'object' THEN f.value END) k),
                   '["(erased)"]')
               WHEN f.key IN ('reason', 'tags', 'payload')
                    OR f.key = ANY (awa.filter_fields('personal'))
                   THEN CASE jsonb_typeof(f.value) WHEN 'array' THEN '["(erased)"]'::jsonb
                                                   ELSE '"(erased)"' END
               ELSE f.value END), '{}')
      FROM jsonb_each(CASE jsonb_typeof(p_doc) WHEN 'object' THEN p_doc END) f;
$$;

-- Returns the texts and numbers of a filter or a spec that awa.erased_values replaces, without
-- the values of a stored list.
CREATE OR REPLACE FUNCTION awa.erasable_values(p_doc jsonb) RETURNS SETOF text
LANGUAGE sql STABLE AS $$
    SELECT awa.list_key(v)
      FROM jsonb_each(awa.erased_values(p_doc)) f
     CROSS JOIN LATERAL jsonb_path_query(
           CASE WHEN f.key IN ('args_in', 'context_in', 'metadata_in')
                THEN jsonb_path_query_array(p_doc -> f.key, '$[*].values') ELSE p_doc -> f.key END,
           'strict $.** ? (@.type() == "string" || @.type() == "number")') v
     WHERE f.value <> p_doc -> f.key AND f.key NOT IN ('args_match', 'exclude')
    UNION ALL
    SELECT awa.erasable_values(x) FROM jsonb_path_query(p_doc, '$.exclude[*]') x
    UNION ALL
    SELECT coalesce(m[1], m[2])  -- the literals, without names in quotes
      FROM regexp_matches(p_doc ->> 'args_match',
                          '(?<![[:alnum:]_.])(?:"([^"]+)"|(-?[0-9][0-9.]*))', 'g') m;
$$;

-- Returns the filter of an erasure that has started and not ended. Raises an error for any other
-- operation.
CREATE OR REPLACE FUNCTION awa.erasure_filter(p_operation uuid) RETURNS jsonb
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    filter constant jsonb := (SELECT o.filter FROM awa.batch_operations o
                               WHERE o.id = p_operation AND o.op_kind = 'erase'
                                 AND o.state IN ('scanning', 'running'));
BEGIN
    IF filter IS NULL THEN
        RAISE EXCEPTION 'operation % is not an erasure in progress', p_operation
            USING ERRCODE = '42501';
    END IF;
    RETURN filter;
END $$;

-- Marks operations and rules, and erases the values of operations that were purged.
CREATE OR REPLACE FUNCTION awa.mark_to_erase(p_ids uuid[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    -- An erasure needs no mark, and its runner may hold its lock. A spec that was spared is
    -- examined again.
    UPDATE awa.batch_operations o SET to_erase = true, trial = o.trial - 'errors'
     WHERE o.id = ANY (p_ids) AND o.op_kind <> 'erase'
       AND (NOT o.to_erase OR o.trial IS NOT NULL OR o.spec <> awa.erased_values(o.spec));
    UPDATE awa.rules r SET to_erase = true WHERE r.id = ANY (p_ids) AND NOT r.to_erase;
    IF EXISTS (SELECT FROM awa.batch_operation_events e
                WHERE e.operation_id = ANY (p_ids) AND e.to_state = 'purged') THEN
        PERFORM set_config('awa.erasing', 'on', true);  -- see awa.refuse_change
        UPDATE awa.batch_operation_events e
           SET changes = e.changes || jsonb_build_object(
                   'filter', awa.erased_values(e.changes -> 'filter'),
                   'spec', awa.erased_values(e.changes -> 'spec'))
         WHERE e.operation_id = ANY (p_ids) AND e.to_state = 'purged';
        PERFORM set_config('awa.erasing', '', true);
    END IF;
END $$;

-- Removes the old values and errors that operations and rules have stored for some jobs, and marks
-- these operations and rules.
-- index: batch_operation_blocks primary key, rule_jobs (job_id)
-- bound: for each operation, one probe, and at most as many items as there are given jobs
-- params: the erasure; job ids in ascending order; the only operation to examine (null: all, and
--         the rules)
CREATE OR REPLACE FUNCTION awa.erase_records(p_operation uuid, p_ids bigint[], p_only uuid)
RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    jobs constant int := cardinality(p_ids);
    touched uuid[];
BEGIN
    PERFORM awa.erasure_filter(p_operation);
    IF p_only IS NULL THEN
        PERFORM awa.erase_rule_values(ARRAY(
            SELECT r.value_key FROM awa.rule_jobs r
             WHERE r.job_id = ANY (p_ids) AND r.value_key IS NOT NULL
            UNION SELECT f.value_key FROM awa.rule_failures f WHERE f.job_id = ANY (p_ids)));
    END IF;
    WITH operations AS MATERIALIZED (
        SELECT o AS operation FROM awa.batch_operations o
         WHERE o.op_kind <> 'erase' AND o.id = coalesce(p_only, o.id)
           AND EXISTS (SELECT FROM awa.items_between(o.id, p_ids[1], p_ids[jobs]) OFFSET 0)
    ), items AS MATERIALIZED (
        SELECT item.operation_id AS id,
               awa.erase_items(item.operation_id, array_agg(item.job_id) FILTER (
                   WHERE item.error IS NOT NULL OR NOT item.before ? 'copy_id'))
          FROM operations, awa.items_among(operation, p_ids) item
         GROUP BY item.operation_id
    ), ruled AS (
        UPDATE awa.rule_jobs r SET before = NULL WHERE r.job_id = ANY (p_ids) AND p_only IS NULL
        RETURNING r.rule_id
    )
    SELECT array_agg(k.id) INTO touched
      FROM (SELECT i.id FROM items i UNION SELECT r.rule_id FROM ruled r) k;
    IF touched IS NULL THEN RETURN; END IF;
    PERFORM set_config('awa.sparing_specs', 'on', true);  -- see awa.erase_own_values
    PERFORM awa.mark_to_erase(touched);
    PERFORM set_config('awa.sparing_specs', '', true);
END $$;

-- Marks the operations and rules that contain a value of an erasure's filter, even if their jobs
-- are gone. Deletes these values from reports, the jobs of removed schedules that have them, and
-- uploaded lists that no operation uses.
-- bound: the operations, their events and reports, the rules, the timeline and the stored lists
CREATE OR REPLACE FUNCTION awa.erase_mentions(p_operation uuid) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET enable_seqscan = on AS $$
DECLARE
    -- Up to this many values are also found inside of words, if they aren't too short.
    parts_max constant int := 100;
    part_min_chars constant int := 4;
    erased_texts constant text[] := awa.erasure_values(p_operation);
    parts constant text[] := ARRAY(SELECT lower(w) FROM unnest(erased_texts) w
                                    WHERE length(w) >= part_min_chars
                                      AND cardinality(erased_texts) <= parts_max);
BEGIN
    IF erased_texts = '{}' THEN RETURN; END IF;
    PERFORM awa.erase_rule_values(awa.rule_values_mentioning(erased_texts));
    PERFORM set_config('awa.erasing', 'on', true);  -- see awa.refuse_change
    UPDATE awa.events e SET details = e.details - 'job'
     WHERE e.action = 'schedule.removed' AND EXISTS (
           SELECT FROM jsonb_path_query(e.details -> 'job', 'strict $.**') v
            WHERE jsonb_typeof(v) IN ('string', 'number')
              AND (v #>> '{}' IN (SELECT unnest(erased_texts))
                   OR cardinality(erased_texts) <= parts_max
                      AND awa.text_mentions(v #>> '{}', erased_texts)));
    PERFORM set_config('awa.erasing', '', true);
    DELETE FROM awa.unmatched_values u USING awa.batch_operations o
     WHERE o.id = u.operation_id AND o.filter ? 'args_in' AND o.id <> p_operation
       AND (u.value IN (SELECT unnest(erased_texts)) OR EXISTS (
            SELECT FROM unnest(parts) p WHERE strpos(lower(u.value COLLATE "default"), p) > 0));
    PERFORM awa.mark_to_erase(ARRAY(
        WITH records AS MATERIALIZED (
            SELECT o.id, o.filter, o.spec FROM awa.batch_operations o
            UNION ALL
            SELECT o.id, jsonb_build_object('text', e -> 'error'), NULL
              FROM awa.batch_operations o, jsonb_path_query(o.trial, '$.errors[*]') e
            UNION ALL
            SELECT r.id, r.filter, r.spec FROM awa.rules r WHERE NOT r.to_erase
            UNION ALL
            SELECT e.operation_id, e.changes -> 'filter', e.changes -> 'spec'
              FROM awa.batch_operation_events e WHERE e.to_state = 'purged'
        )
        SELECT r.id FROM records r
         CROSS JOIN LATERAL (SELECT awa.erasable_values(r.filter)
                             UNION ALL SELECT awa.erasable_values(r.spec)) v(value)
         CROSS JOIN LATERAL unnest(v.value || regexp_split_to_array(
                                       v.value, '[[:space:]"'',;:=()<>]+')) word
         WHERE word IN (SELECT unnest(erased_texts))
            OR EXISTS (SELECT FROM unnest(parts) p WHERE strpos(lower(word), p) > 0)
        UNION
        SELECT r.id FROM records r
         WHERE EXISTS (SELECT FROM awa.list_values v WHERE v.list = r.filter #>> '{args_in,list}'
                          AND v.value = ANY (erased_texts) OFFSET 0)));
    PERFORM awa.drop_unused_lists(ARRAY(SELECT l.name FROM awa.lists l WHERE l.path <> ''));
END $$;

-- Returns whether a job that an operation changed still has all values of its spec. Erasing them
-- from the spec would then remove nothing from the database.
-- index: batch_operation_blocks primary key, then one look-up per job (views/find_job.sql)
-- bound: the last 200 items
CREATE OR REPLACE FUNCTION awa.is_spec_in_use(p_operation uuid, p_spec jsonb) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    given constant text[] := ARRAY(SELECT awa.erasable_values(p_spec));
BEGIN
    RETURN given <> '{}' AND EXISTS (
        SELECT FROM awa.items_up_to(p_operation, NULL, 200) i
         CROSS JOIN LATERAL awa.find_job(i.job_id) j
         WHERE i.state = 'processed' AND j.id IS NOT NULL AND NOT EXISTS (
               SELECT FROM unnest(given) v WHERE strpos(concat(j.args, j.tags), v) = 0));
END $$;

-- Replaces the values of an operation or a rule that has ended. Until then, they are still needed.
CREATE OR REPLACE FUNCTION awa.erase_own_values() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF tg_table_name = 'rules' THEN
        -- The hold of an operation has its id, and a copy of its filter.
        IF NOT new.to_erase AND NOT EXISTS (SELECT FROM awa.batch_operations o
                                             WHERE o.id = new.id AND o.op_kind = 'erase') THEN
            RETURN new;
        END IF;
    ELSIF new.op_kind <> 'erase' AND new.last_error IS NOT NULL THEN
        new.last_error := '(erased)';
    END IF;
    new.filter := awa.erased_values(new.filter);
    IF current_setting('awa.sparing_specs', true) = 'on'
       AND awa.is_spec_in_use(new.id, new.spec) THEN
        RETURN new;
    END IF;
    new.spec := awa.erased_values(new.spec);
    RETURN new;
END $$;

CREATE OR REPLACE TRIGGER erase_values BEFORE UPDATE OF state, to_erase ON awa.batch_operations
    FOR EACH ROW WHEN (new.finalized_at IS NOT NULL AND (new.to_erase OR new.op_kind = 'erase'))
    EXECUTE FUNCTION awa.erase_own_values();

CREATE OR REPLACE TRIGGER erase_list AFTER UPDATE OF state, to_erase ON awa.batch_operations
    FOR EACH ROW WHEN (new.finalized_at IS NOT NULL
                       AND (old.filter -> 'args_in') <> (new.filter -> 'args_in'))
    EXECUTE FUNCTION awa.release_list();

CREATE OR REPLACE TRIGGER erase_values BEFORE UPDATE OF ended_at, to_erase ON awa.rules
    FOR EACH ROW WHEN (new.ended_at IS NOT NULL) EXECUTE FUNCTION awa.erase_own_values();

CREATE OR REPLACE TRIGGER mark_as_owner BEFORE UPDATE OF to_erase ON awa.batch_operations
    WHEN (NOT awa.is_owner()) EXECUTE FUNCTION awa.refuse_change();

CREATE OR REPLACE TRIGGER mark_as_owner BEFORE UPDATE OF to_erase ON awa.rules
    WHEN (NOT awa.is_owner()) EXECUTE FUNCTION awa.refuse_change();

CREATE OR REPLACE TRIGGER begin_unmarked BEFORE INSERT ON awa.batch_operations
    FOR EACH ROW WHEN (new.to_erase AND NOT awa.is_owner()) EXECUTE FUNCTION awa.refuse_change();

CREATE OR REPLACE TRIGGER begin_unmarked BEFORE INSERT ON awa.rules
    FOR EACH ROW WHEN (new.to_erase AND NOT awa.is_owner()) EXECUTE FUNCTION awa.refuse_change();
