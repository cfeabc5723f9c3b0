-- Functions that find where the erased values still occur at the end of an erasure.

-- Returns the values by which an erasure in progress selects its jobs.
CREATE OR REPLACE FUNCTION awa.erasure_values(p_operation uuid) RETURNS text[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    own constant jsonb := awa.erasure_filter(p_operation) - awa.filter_fields('excludes');
BEGIN
    RETURN ARRAY(SELECT awa.erasable_values(own)
                 UNION SELECT v.value COLLATE "default" FROM awa.list_values v
                        WHERE v.list = own #>> '{args_in,list}');
END $$;

-- Returns LIKE patterns, one of which matches a document in lower case if it has one of the values.
-- Without values, they match the escaped and encoded texts, which can hide any value.
CREATE OR REPLACE FUNCTION awa.mention_patterns(p_values text[]) RETURNS text[]
LANGUAGE sql STABLE
    RETURN ARRAY[E'%\\\\%', E'%\\%40%', '%"secret_body"%', '%"secret_canvas"%'] || ARRAY(
        SELECT '%' || regexp_replace(lower(v), E'[\\\\%_]', E'\\\\\\&', 'g') || '%'
          FROM unnest(p_values COLLATE "default") v);

-- Returns the jobs in a range of ids whose rows may have one of the values. It compares plain text,
-- which costs a fraction of awa.row_mentions. Escaped and encoded texts can hide a value, so their
-- jobs are always returned, and so are those whose handler has stored progress or metadata.
-- index: each table's index on job_id
-- bound: the range
CREATE OR REPLACE FUNCTION awa.jobs_that_may_mention(p_values text[], p_from bigint, p_below bigint)
RETURNS bigint[]
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    marks constant text[] := awa.mention_patterns('{}');
    patterns constant text[] := awa.mention_patterns(p_values);
BEGIN
    RETURN ARRAY(
        SELECT t.job_id
          FROM (SELECT k.job_id, lower(concat_ws(E'\n', k.args, k.errors, k.metadata,
                                                 array_to_string(k.tags, ' '), k.concurrency_key)
                                       COLLATE "default") AS text
                  FROM (SELECT job_id, args, errors, metadata, tags, concurrency_key
                          FROM awa.ready_entries UNION ALL
                        SELECT job_id, args, errors, metadata, tags, concurrency_key
                          FROM awa.deferred_jobs UNION ALL
                        SELECT job_id, args, errors, metadata, tags, concurrency_key
                          FROM awa.finished_jobs) k
                 WHERE k.job_id >= p_from AND k.job_id < p_below OFFSET 0) t
         WHERE CASE WHEN t.text LIKE ANY (patterns)  -- the number 17 may be written 17.0
                    THEN t.text LIKE ANY (marks) OR awa.text_mentions(
                             t.text || ' ' || replace(t.text, '.0', ' '), p_values) END
        UNION
        SELECT a.job_id FROM awa.attempts a WHERE a.job_id >= p_from AND a.job_id < p_below);
END $$;

-- Returns whether a job has one of the values in its tags, its context or its other metadata. These
-- often say whose job it is, so a longer name doesn't count. The filter `anywhere` uses it too.
CREATE OR REPLACE FUNCTION awa.labels_mention(p_tags text[], p_metadata jsonb, p_values text[])
RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF (p_tags <> '{}' OR p_metadata <> '{}') IS NOT TRUE THEN RETURN false; END IF;
    RETURN awa.json_names(
        json_build_array(p_tags, awa.own_metadata(p_metadata), p_metadata -> '_awa_checkpoint'),
        p_values);
END $$;

-- Returns the jobs in a range of ids that have one of the values, and the edits that keep such a
-- value for an undo. A longer name that contains a value doesn't count.
-- index: the indexes of awa.job_places; each table's index on job_id or workflow_id
-- bound: the range
CREATE OR REPLACE FUNCTION awa.remains_in_jobs(p_values text[], p_from bigint, p_below bigint)
RETURNS TABLE (place text, name text)
LANGUAGE sql STABLE SET enable_seqscan = off AS $$
    WITH suspects AS MATERIALIZED (
        SELECT awa.jobs_that_may_mention(p_values, p_from, p_below) AS ids
    )
    SELECT 'job', j.id::text FROM awa.job_places j
     WHERE j.id = ANY ((SELECT ids FROM suspects)::bigint[])
       AND (awa.labels_mention(j.tags, j.metadata, p_values)
            OR CASE WHEN awa.row_mentions(j.args, j.errors, j.metadata, p_values)
                    THEN awa.row_mentions(
                        awa.without_longer_names(j.args::text, p_values)::json,
                        awa.without_longer_names(j.errors::text, p_values)::jsonb,
                        awa.without_longer_names(j.metadata::text, p_values)::jsonb, p_values) END
            OR j.progress IS NOT NULL AND awa.json_names((j.progress - 'percent')::json, p_values))
    UNION
    SELECT 'job', k.job_id::text
      FROM (SELECT job_id, concurrency_key FROM awa.ready_entries
            UNION ALL SELECT job_id, concurrency_key FROM awa.deferred_jobs
            UNION ALL SELECT job_id, concurrency_key FROM awa.finished_jobs) k
     WHERE k.job_id = ANY ((SELECT ids FROM suspects)::bigint[]) AND k.concurrency_key IS NOT NULL
       AND awa.text_names(k.concurrency_key, p_values)
    UNION
    SELECT 'job', r.job_id::text
      FROM (SELECT * FROM awa.job_records
            UNION ALL SELECT job_id, value, NULL FROM awa.job_results) r
     WHERE r.job_id >= p_from AND r.job_id < p_below
       AND CASE WHEN lower(coalesce(r.doc::text, encode(r.bytes, 'escape')))
                     LIKE ANY ((SELECT awa.mention_patterns(p_values))::text[])
                     OR encode(r.bytes, 'escape') ~* '[0-9]e[-+]?[0-9]+([^0-9a-z"-]|$)'  -- 1e3
                THEN awa.json_names(r.doc, p_values) OR awa.bytes_mention(r.bytes, p_values) END
    UNION
    SELECT 'job', v.workflow_id::text FROM awa.workflow_values v
     WHERE v.job_id >= p_from AND v.job_id < p_below
       AND awa.json_names(json_build_array(v.value, v.error -> 'error'), p_values)
    UNION
    SELECT 'operation', o.id::text FROM awa.batch_operations o
     WHERE 'edit_args' IN (o.op_kind, o.spec ->> 'op_kind') AND EXISTS (
           SELECT FROM awa.items_between(o.id, p_from, p_below - 1) i
            WHERE awa.json_names((i.before ->> 'args')::json, p_values) OFFSET 0)
    UNION
    SELECT 'operation', o.id::text FROM awa.batch_operations o
     WHERE 'set_concurrency' IN (o.op_kind, o.spec ->> 'op_kind') AND EXISTS (
           SELECT FROM awa.items_between(o.id, p_from, p_below - 1) i
            WHERE awa.text_names(i.before ->> 'concurrency_key', p_values) OFFSET 0);
$$;

-- Returns what a job has instead of an erasure's values, where its filter looks for them: in the
-- same argument, at the same path of the metadata, or in a tag with the same text before the colon.
CREATE OR REPLACE FUNCTION awa.other_labels(
    p_filter jsonb, p_values text[], p_args json, p_tags jsonb, p_metadata jsonb) RETURNS text[]
LANGUAGE sql STABLE AS $$
    WITH RECURSIVE contained(path, part) AS (
        SELECT '{}'::text[], p_filter -> 'args_contains'
        UNION ALL
        SELECT c.path || e.key, e.value
          FROM contained c, jsonb_each(CASE jsonb_typeof(c.part) WHEN 'object' THEN c.part END) e
    ), labels(label) AS (
        SELECT awa.list_key(awa.readable_args(p_args) #> c.path) FROM contained c
         WHERE jsonb_typeof(c.part) IN ('string', 'number')
        UNION ALL
        SELECT awa.listed_key(p_args, p_filter #>> '{args_in,path}')
        UNION ALL
        SELECT awa.metadata_key(p_metadata, awa.metadata_path(source.prefix || (listed ->> 'path')))
          FROM (VALUES ('context_in', 'context:'), ('metadata_in', 'meta:')) source(field, prefix),
               jsonb_path_query(p_filter -> source.field, '$[*]') listed
        UNION ALL
        SELECT tag #>> '{}'
          FROM jsonb_path_query(p_tags, '$[*]') tag,
               jsonb_path_query(awa.only_keys(p_filter, '{tag,tags_any,tags_all}'), '$.*[*]') wanted
         WHERE substring(tag #>> '{}' FROM '^[^:]*:') = substring(wanted #>> '{}' FROM '^[^:]*:')
    )
    SELECT ARRAY(SELECT l.label FROM labels l
                  WHERE lower(l.label COLLATE "default")
                        NOT IN (SELECT lower(v COLLATE "default") FROM unnest(p_values) v));
$$;

-- Returns under which place an erasure reports a job or a schedule that has one of its values.
-- Somebody else's is only counted, as `shared`, because a number or a word can occur by chance. If
-- the owner's own name explains the match, the result is null. An address is always reported.
-- params: the place for the erased owner's; the result of awa.other_labels; the erased values
CREATE OR REPLACE FUNCTION awa.place_of_remains(p_place text, p_others text[], p_values text[])
RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN coalesce(p_others, '{}') = '{}'
                     OR EXISTS (SELECT FROM unnest(p_values) v WHERE v LIKE '_%@_%') THEN p_place
                WHEN NOT EXISTS (SELECT FROM unnest(p_others) label
                                  WHERE awa.text_mentions(label, p_values)) THEN 'shared' END;

-- As awa.remains_in_jobs, without the names of jobs that belong to somebody else.
-- index: the indexes of awa.remains_in_jobs
-- bound: the range
CREATE OR REPLACE FUNCTION awa.remains_in_range(
    p_operation uuid, p_values text[], p_from bigint, p_below bigint)
RETURNS TABLE (place text, name text)
LANGUAGE sql VOLATILE SET enable_seqscan = off AS $$
    WITH found AS MATERIALIZED (
        SELECT * FROM awa.remains_in_jobs(p_values, p_from, p_below)
    ), jobs AS MATERIALIZED (
        SELECT j.id::text AS name, awa.place_of_remains('job', awa.other_labels(
                   (SELECT awa.erasure_filter(p_operation)), p_values, j.args, to_jsonb(j.tags),
                   j.metadata), p_values) AS place
          FROM awa.job_places j
         WHERE j.id = ANY (ARRAY(SELECT f.name::bigint FROM found f WHERE f.place = 'job'))
    )
    SELECT 'shared', NULL FROM jobs j WHERE j.place = 'shared'
    UNION ALL
    (SELECT * FROM found
     EXCEPT SELECT 'job', j.name FROM jobs j WHERE j.place IS DISTINCT FROM 'job');
$$;

-- Returns the texts that people and programs have stored outside of jobs, except for the filter of
-- one operation. Each is a JSON value.
-- bound: the rules, operations, schedules, queues, revocations and events
CREATE OR REPLACE FUNCTION awa.stored_texts(p_except uuid)
RETURNS TABLE (place text, name text, doc jsonb)
LANGUAGE sql STABLE AS $$
    SELECT 'rule', r.id::text, jsonb_build_array(
               r.reason, r.ended_reason, ARRAY(SELECT awa.erasable_values(r.filter)),
               ARRAY(SELECT awa.erasable_values(r.spec)))
      FROM awa.rules r WHERE r.id <> p_except
    UNION ALL
    SELECT 'rule', d.name, jsonb_build_array(ARRAY(SELECT awa.erasable_values(d.filter)),
                                             ARRAY(SELECT awa.erasable_values(d.spec)))
      FROM awa.rule_declarations d
    UNION ALL
    SELECT 'operation', o.id::text, jsonb_build_array(
               o.reason, o.paused_reason, o.idempotency_key,
               ARRAY(SELECT awa.erasable_values(o.filter) WHERE o.id <> p_except),
               ARRAY(SELECT awa.erasable_values(o.spec)))
      FROM awa.batch_operations o
    UNION ALL
    SELECT 'schedule', s.name, jsonb_build_array(
               s.name, awa.readable_args(s.args),
               awa.only_keys(s.options, '{tags,metadata,ordering_key,concurrency_key}'))
      FROM (SELECT c.name, c.args, c.options FROM awa.cron_jobs c
            UNION ALL SELECT d.name, d.args, d.options FROM awa.cron_declarations d) s
    UNION ALL
    SELECT 'queue', q.queue, jsonb_build_array(q.queue, q.paused_reason) FROM awa.queue_meta q
    UNION ALL
    SELECT 'queue', l.queue, to_jsonb(l.queue) FROM awa.lanes l
    UNION ALL
    SELECT 'revocation', r.key, to_jsonb(r.key) FROM awa.celery_revoked r WHERE r.key LIKE '[%'
    UNION ALL
    SELECT 'event', e.id::text,
           jsonb_build_array(e.reason, e.details -> 'job',
                             CASE WHEN e.action LIKE 'schedule.%' THEN e.subject END)
      FROM awa.events e WHERE e.reason IS NOT NULL OR e.action LIKE 'schedule.%';
$$;

-- Returns the records outside of jobs that have a value of an erasure. A name that has such a value
-- itself is replaced, because the erasure keeps the names.
-- bound: the bound of awa.stored_texts; a probe for each value and each list in use
CREATE OR REPLACE FUNCTION awa.remains_in_records(p_operation uuid)
RETURNS TABLE (place text, name text)
LANGUAGE sql VOLATILE SET enable_seqscan = on SET enable_hashjoin = on AS $$
    WITH searched AS MATERIALIZED (
        -- Only texts with the last word of a value are compared with it.
        SELECT v AS value, (regexp_match(lower(v), '([[:alnum:]]+)[^[:alnum:]]*$'))[1] AS word
          FROM unnest(awa.erasure_values(p_operation)) v
    ), texts AS MATERIALIZED (
        SELECT s.place, s.name, (v #>> '{}') COLLATE "default" AS text
          FROM awa.stored_texts(p_operation) s, jsonb_path_query(s.doc, 'strict $.**') v
         WHERE jsonb_typeof(v) IN ('string', 'number')
    ), found AS MATERIALIZED (
        SELECT t.place, t.name, bool_or(awa.text_mentions(t.name, ARRAY[w.value])) AS is_in_name
          FROM texts t
         CROSS JOIN LATERAL regexp_split_to_table(lower(t.text), '[^[:alnum:]]+') k(word)
          JOIN searched w ON w.word = k.word AND awa.text_names(t.text, ARRAY[w.value])
         GROUP BY t.place, t.name
    ), placed AS MATERIALIZED (
        SELECT f.name, f.is_in_name, awa.place_of_remains(f.place, (
                   SELECT awa.other_labels(awa.erasure_filter(p_operation), e.all_values, c.args,
                                           c.options -> 'tags', c.options -> 'metadata')
                     FROM awa.cron_jobs c WHERE f.place = 'schedule' AND c.name = f.name),
                   e.all_values) AS place
          FROM found f, (SELECT array_agg(w.value) FROM searched w) e(all_values)
    )
    SELECT p.place, CASE WHEN p.place IN ('revocation', 'shared') THEN NULL  -- a key has the value
                         WHEN p.place IN ('schedule', 'queue') AND p.is_in_name THEN '(erased)'
                         ELSE p.name END
      FROM placed p WHERE p.place IS NOT NULL
    UNION ALL
    SELECT 'operation', o.id::text FROM awa.batch_operations o
     WHERE o.id <> p_operation AND o.filter #> '{args_in,list}' IS NOT NULL AND EXISTS (
           SELECT FROM searched w JOIN awa.list_values v ON v.value = w.value COLLATE "C"
            WHERE v.list = o.filter #>> '{args_in,list}');
$$;

-- Returns the existing jobs that reruns have made of some jobs, also through other copies. It stops
-- at the copies that an erasure (null: none) has removed, whose own copies are found from there.
-- index: batch_operation_blocks primary key; the indexes of awa.job_places
-- bound: the operations; for each rerun, a probe for each of the jobs and their copies
CREATE OR REPLACE FUNCTION awa.remaining_copies(p_ids bigint[], p_erasure uuid) RETURNS bigint[]
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    reruns constant uuid[] := ARRAY(SELECT o.id FROM awa.batch_operations o
                                     WHERE o.op_kind = 'rerun');
    copies bigint[];
BEGIN
    WITH RECURSIVE family(id, is_copy) AS (
        SELECT unnest(p_ids), false
        UNION
        SELECT copied.changed_id, true
          FROM family f, unnest(reruns) rerun(id), awa.item_of(rerun.id, f.id) copied
         WHERE copied.state = 'processed'
           AND NOT EXISTS (SELECT FROM awa.item_of(p_erasure, copied.changed_id) erased
                            WHERE erased.state = 'processed' OFFSET 0)
    )
    SELECT array_agg(f.id) INTO copies FROM family f WHERE f.is_copy;
    IF copies IS NULL THEN RETURN '{}'; END IF;
    RETURN ARRAY(SELECT j.id FROM awa.job_places j WHERE j.id = ANY (copies) ORDER BY j.id);
END $$;
