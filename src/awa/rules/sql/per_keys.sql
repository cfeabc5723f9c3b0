-- The keys by which a rule can split jobs, and the check that its `per` or `cost` is one of them.
-- rules/groups.py checks the rules of other interfaces.

-- Returns each `per` for which some of these jobs have a value, with the number of those jobs and
-- one of them. It reads four levels of small arguments and of the metadata.
-- index: the indexes of awa.job_places
-- bound: one look-up per id
CREATE OR REPLACE FUNCTION awa.keys_of_jobs(p_ids bigint[])
RETURNS TABLE (name text, jobs bigint, job_id bigint)
LANGUAGE plpgsql STABLE AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH RECURSIVE examples AS MATERIALIZED (
        SELECT job.* FROM unnest(p_ids) given(id) CROSS JOIN LATERAL (
               SELECT place.id, place.tags, place.args, place.metadata FROM awa.job_places place
                WHERE place.id = given.id OFFSET 0) job
    ), parts AS (
        SELECT job.id, root.source, NULL AS path, root.part, 0 AS depth
          FROM examples job CROSS JOIN LATERAL (VALUES
               ('arg:',
                CASE WHEN awa.args_are_small(job.args) THEN awa.readable_args(job.args) END),
               ('context:', job.metadata -> '_awa_context'),
               ('meta:', job.metadata - '_awa_context')) root(source, part)
        UNION ALL
        SELECT parent.id, parent.source, concat_ws('.', parent.path, field.key), field.value,
               parent.depth + 1
          FROM parts parent, jsonb_each(parent.part) field
         WHERE jsonb_typeof(parent.part) = 'object' AND parent.depth < 4
           -- arg: reads no key with a dot.
           AND (parent.source <> 'arg:' OR strpos(field.key, '.') = 0)
    )
    SELECT keys.name, count(*), max(keys.id)
      FROM (SELECT leaf.id, leaf.source || leaf.path AS name FROM parts leaf
             WHERE leaf.depth > 0 AND jsonb_typeof(leaf.part) IN ('string', 'number')
            UNION ALL
            SELECT job.id, 'tag:' || split_part(tag, ':', 1)
              FROM examples job, unnest(job.tags) tag WHERE tag ~ '^[^:]+:.') keys
     GROUP BY keys.name;
END $$;

-- Returns whether somebody who typed a `per` may have meant another key, whatever their sources.
-- One name may be a part of the other, as in tenant and tenant_id.
CREATE OR REPLACE FUNCTION awa.is_similar_key(p_per text, p_key text) RETURNS boolean
LANGUAGE sql IMMUTABLE BEGIN ATOMIC
    SELECT p_key <> p_per AND (
               awa.is_similar_name(typed, meant)
               OR least(length(typed_letters), length(meant_letters)) >= 3
                  AND (strpos(typed_letters, meant_letters) > 0
                       OR strpos(meant_letters, typed_letters) > 0))
      FROM substring(p_per FROM ':(.*)') typed, substring(p_key FROM ':(.*)') meant,
           array_to_string(awa.name_words(typed), '') typed_letters,
           array_to_string(awa.name_words(meant), '') meant_letters;
END;

-- Raises an error if no job whose labels a filter allows has a value for `per`, while some have a
-- similar key. Keeps no lock.
-- bound: up to the first job with a value, which may be the whole store; the keys of 100 jobs
-- params: the name of the value; the filter; the field of the spec that has the name
CREATE OR REPLACE FUNCTION awa.refuse_wrong_per(p_per text, p_filter jsonb,
                                                p_field text DEFAULT 'per') RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    meant text;
BEGIN
    IF p_per IS NULL THEN RETURN; END IF;
    PERFORM awa.begin_ring_read();
    SELECT keys.name INTO meant
      FROM awa.keys_of_jobs(ARRAY(
               SELECT job.id
                 FROM awa.jobs job,
                      awa.allows_labels(p_filter, job.kind, job.queue, job.priority, job.tags) ok
                WHERE ok LIMIT 100)) keys
     WHERE awa.is_similar_key(p_per, keys.name) AND NOT awa.is_internal_path(keys.name)
       AND NOT CASE p_field WHEN 'cost' THEN awa.names_secret(p_field, keys.name)
                            ELSE awa.is_secret_name(keys.name) END
     ORDER BY keys.jobs DESC, keys.name LIMIT 1;
    IF FOUND AND NOT EXISTS (
        SELECT FROM awa.jobs job,
                    awa.allows_labels(p_filter, job.kind, job.queue, job.priority, job.tags) ok,
                    awa.rule_value(p_per, substr(p_per, 5), job.kind, job.tags, job.args,
                                   job.metadata) value
         WHERE CASE WHEN ok THEN value IS NOT NULL END) THEN
        RAISE EXCEPTION 'no matching job has a value for %, but they have %', p_per, meant
            USING ERRCODE = '22023', COLUMN = p_field, HINT = format(
                'To %s these jobs, use %s. If later jobs will have %s, create the rule after '
                'the first of them, or declare it in code.',
                CASE p_field WHEN 'cost' THEN 'weigh' ELSE 'split' END, meant, p_per);
    END IF;
    -- Rolling the block back releases its locks.
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN;
END $$;
