-- Finds the holds that can match some jobs, without reading the others. An application may submit
-- an operation for each of its users, so thousands of holds can be in force.
--
-- A *term* is a name with some values, such as arg:user with 7 and 8. A hold stores one term of its
-- filter, which every job that it matches has. A claim reads its jobs' values for each name in use,
-- and looks up their hashes. That only saves work: awa.rule_verdicts decides.

-- Returns the hash of a term's value. Null stands for arguments that are too large to read.
CREATE OR REPLACE FUNCTION awa.term_hash(p_name text, p_value text) RETURNS bigint
LANGUAGE sql IMMUTABLE
    RETURN hashtextextended(p_name || coalesce('=' || p_value, ''), 0);

-- Returns the terms of a filter, with a lower rank for those that usually select fewer jobs. It
-- raises no error for a filter that awa.check_rule has accepted.
-- index: list_values primary key
CREATE OR REPLACE FUNCTION awa.terms_of_filter(p_filter jsonb)
RETURNS TABLE (rank int, name text, term_values text[])
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN QUERY
    WITH RECURSIVE contained(path, value) AS (
        SELECT '$', p_filter -> 'args_contains'
        UNION ALL
        SELECT contained.path || '.' || to_jsonb(field.key)::text, field.value
          FROM contained, jsonb_each(CASE jsonb_typeof(contained.value)
                                     WHEN 'object' THEN contained.value END) field
    ), compared(path, value) AS (
        SELECT path, jsonb_path_query(value, '$[*]') FROM contained
        UNION ALL
        -- A predicate that is a single comparison, as PostgreSQL prints it.
        SELECT parts[1], parts[2]::jsonb
          FROM regexp_match(
                   (p_filter ->> 'args_match')::jsonpath::text,
                   '^[(]([$](?:[.]"[[:alnum:]_]+")+) == ("[[:alnum:] @.:_-]*"|-?[0-9]+)[)]$') parts
    )
    SELECT 1, source.prefix || (listed ->> 'path'),
           CASE WHEN jsonb_typeof(listed -> 'values') = 'array'
                THEN awa.list_keys(listed -> 'values')
                ELSE ARRAY(SELECT stored.value FROM awa.list_values stored
                            WHERE stored.list = listed ->> 'list') END
      FROM (VALUES ('args_in', 'arg:'), ('context_in', 'context:'), ('metadata_in', 'meta:'))
           source(field, prefix), jsonb_path_query(p_filter -> source.field, '$[*]') listed
     WHERE listed ->> 'path' IS NOT NULL
    UNION ALL
    SELECT 1, 'json:' || path, ARRAY[awa.list_key(value)] FROM compared
     WHERE awa.list_key(value) IS NOT NULL
    UNION ALL
    SELECT term.* FROM awa.rule_filter(p_filter) parsed, LATERAL (VALUES
        (2, 'key', coalesce(parsed.concurrency_keys, ARRAY[parsed.concurrency_key])),
        (2, 'key_prefix:' || length(parsed.concurrency_key_prefix),
            ARRAY[parsed.concurrency_key_prefix]),
        (3, 'tag', ARRAY[parsed.tag]),
        (3, 'tag', parsed.tags_any),
        (3, 'tag_prefix:' || length(parsed.tag_prefix), ARRAY[parsed.tag_prefix]),
        (4, 'child', ARRAY[CASE WHEN parsed.workflow_id IS NOT NULL THEN 'true' END]),
        (4, 'errors', ARRAY[CASE WHEN num_nonnulls(parsed.error_contains, parsed.error_fingerprint,
                                                   parsed.errored_at_gte) > 0 THEN 'true' END]),
        (5, 'kind', coalesce(parsed.kinds, ARRAY[parsed.kind]))) term(rank, name, term_values)
     WHERE cardinality(array_remove(term.term_values, NULL)) > 0
    UNION ALL
    SELECT 3, 'tag', ARRAY[unnest(parsed.tags_all)] FROM awa.rule_filter(p_filter) parsed
    UNION ALL
    SELECT 6, 'queue', ARRAY(SELECT jsonb_path_query(queues, '$[*]') #>> '{}')
      FROM coalesce(p_filter -> 'queue', p_filter -> 'queues') queues
     WHERE jsonb_typeof(queues) IN ('string', 'array');
END $$;

-- Stores the term of a hold that the fewest other holds share, or its ids. Terms with too many
-- values don't count. The hashes go when the hold ends, because they would confirm a guess.
-- index: rules_by_term_hash
CREATE OR REPLACE FUNCTION awa.choose_term() RETURNS trigger
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = on
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    values_max constant int := 1000;
BEGIN
    SELECT term.name, hashes INTO new.term_name, new.term_hashes
      FROM (SELECT * FROM awa.terms_of_filter(new.filter) WHERE new.job_ids IS NULL
            UNION ALL
            SELECT 0, 'id', ARRAY(SELECT generate_series(lower(span), upper(span) - 1)::text
                                    FROM unnest(new.job_ids) span LIMIT values_max + 1)
             WHERE new.job_ids IS NOT NULL) term,
           LATERAL (SELECT ARRAY(SELECT awa.term_hash(term.name, value)
                                   FROM unnest(term.term_values) value)) hashed(hashes)
     WHERE new.ended_at IS NULL AND cardinality(term.term_values) <= values_max
     -- All holds share the value of these two terms, but few jobs have it.
     ORDER BY CASE WHEN term.name IN ('child', 'errors') THEN 0 ELSE (
                   SELECT count(*) FROM awa.rules other
                    WHERE other.term_hashes && hashes AND other.id <> new.id) END,
              term.rank, term.name
     LIMIT 1;
    IF new.term_name ~ '^(arg|json):' THEN  -- a hold covers the jobs that it can't evaluate
        new.term_hashes := new.term_hashes || awa.term_hash(new.term_name, NULL);
    END IF;
    RETURN new;
END $$;

-- Triggers fire in the order of their names, so check_rule has refused an invalid filter.
CREATE OR REPLACE TRIGGER choose_term BEFORE INSERT OR UPDATE OF filter, job_ids, ended_at
    ON awa.rules FOR EACH ROW WHEN (new.guards_up_to IS NOT NULL)
    EXECUTE FUNCTION awa.choose_term();

-- Returns the enforced rules that can match some jobs, in groups with the jobs that they can match.
-- index: rules_without_term, rules_by_term_name, rules_by_term_hash, rules primary key;
--        ready_entries (lane_id, lane_seq), deferred_jobs primary key
-- bound: the given jobs, times the names in use; the rules without a term
-- params: as awa.match_rules
CREATE OR REPLACE FUNCTION awa.rules_to_check(p_lane int, p_seqs int8multirange,
                                              p_deferred bigint[], p_ignored uuid[] DEFAULT NULL)
RETURNS TABLE (rules uuid[], seqs int8multirange, deferred_ids bigint[])
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = on
SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    found_terms record;
BEGIN
    -- 1. The rules without a term can match any job.
    RETURN QUERY
    SELECT array_agg(rule.id), p_seqs, p_deferred
      FROM (SELECT stored.id FROM awa.rules stored
             WHERE stored.term_name IS NULL AND stored.ended_at IS NULL OFFSET 0) termless
     CROSS JOIN LATERAL (SELECT * FROM awa.enforced_rules enforced
                          WHERE enforced.id = termless.id OFFSET 0) rule
     WHERE (rule.id = ANY (p_ignored)) IS NOT TRUE
       AND (rule.job_ids IS NULL
            OR rule.job_ids && (SELECT awa.given_job_ids(p_lane, p_seqs, p_deferred)))
    HAVING count(*) > 0;

    -- 2. Read the jobs' values. The recursion jumps from one name to the next in the index.
    WITH RECURSIVE names(name) AS (
        SELECT min(stored.term_name) FROM awa.rules stored WHERE stored.term_name IS NOT NULL
        UNION ALL
        SELECT (SELECT min(stored.term_name) FROM awa.rules stored
                 WHERE stored.term_name > names.name)
          FROM names WHERE names.name IS NOT NULL
    ), jobs AS MATERIALIZED (
        SELECT entry.job_id, entry.lane_seq, entry.kind, entry.tags, entry.args, entry.metadata,
               entry.concurrency_key, entry.parent_step, entry.errors,
               (SELECT lane.queue FROM awa.lanes lane WHERE lane.lane_id = p_lane) AS queue
          FROM unnest(p_seqs) span
         CROSS JOIN LATERAL (SELECT * FROM awa.ready_entries stored
                              WHERE stored.lane_id = p_lane AND stored.lane_seq >= lower(span)
                                AND stored.lane_seq < upper(span)
                              ORDER BY stored.lane_seq OFFSET 0) entry
        UNION ALL
        SELECT deferred.job_id, NULL, deferred.kind, deferred.tags, deferred.args,
               deferred.metadata, deferred.concurrency_key, deferred.parent_step, deferred.errors,
               deferred.queue
          FROM unnest(p_deferred) given(id)
         CROSS JOIN LATERAL (SELECT * FROM awa.deferred_jobs stored
                              WHERE stored.job_id = given.id OFFSET 0) deferred
    )
    SELECT array_agg(awa.term_hash(term.name, job.value)) AS hashes, array_agg(job.job_id) AS ids,
           array_agg(job.lane_seq) AS seqs
      INTO found_terms
      FROM (SELECT name, split_part(name, ':', 1) AS field,
                   substr(name, strpos(name, ':') + 1) AS operand
              FROM names WHERE name IS NOT NULL OFFSET 0) term
     CROSS JOIN LATERAL (
           SELECT jobs.job_id, jobs.lane_seq, unnest(CASE
               WHEN term.field = 'id' THEN ARRAY[jobs.job_id::text]
               WHEN term.field = 'kind' THEN ARRAY[jobs.kind]
               WHEN term.field = 'queue' THEN ARRAY[jobs.queue]
               WHEN term.field = 'tag' THEN jobs.tags
               WHEN term.field = 'tag_prefix'
                   THEN ARRAY(SELECT left(unnest(jobs.tags), term.operand::int))
               WHEN term.field = 'key' THEN ARRAY[jobs.concurrency_key]
               WHEN term.field = 'key_prefix'
                   THEN ARRAY[left(jobs.concurrency_key, term.operand::int)]
               WHEN term.field = 'child' THEN ARRAY[(jobs.parent_step IS NOT NULL
                   OR jobs.metadata ?| '{_awa_parent,_awa_compensates}')::text]
               WHEN term.field = 'errors' THEN ARRAY[(jobs.errors <> '[]')::text]
               WHEN term.field IN ('context', 'meta')
                   THEN ARRAY[awa.metadata_key(jobs.metadata, awa.metadata_path(term.name))]
               WHEN NOT awa.args_are_small(jobs.args) THEN '{NULL}'
               WHEN term.field = 'arg'
                   THEN array_remove(ARRAY[awa.listed_key(jobs.args, term.operand)], NULL)
               ELSE ARRAY(SELECT awa.list_key(value)
                            FROM jsonb_path_query(awa.readable_args(jobs.args),
                                                  (term.operand || '[*]')::jsonpath) value
                           WHERE awa.list_key(value) IS NOT NULL) END) AS value
             FROM jobs) job;
    IF found_terms.hashes IS NULL THEN RETURN; END IF;

    -- 3. Look up the holds that have one of these values.
    RETURN QUERY
    SELECT array_agg(hold.id), matching.seqs, matching.ids
      FROM (SELECT stored.id, stored.term_hashes FROM awa.rules stored
             WHERE stored.term_hashes && found_terms.hashes OFFSET 0) hold
     CROSS JOIN LATERAL (
           SELECT range_agg(int8range(job.seq, job.seq + 1))
                      FILTER (WHERE job.seq IS NOT NULL) AS seqs,
                  array_agg(DISTINCT job.id) FILTER (WHERE job.seq IS NULL) AS ids
             FROM unnest(found_terms.hashes, found_terms.ids, found_terms.seqs) job(hash, id, seq)
            WHERE job.hash = ANY (hold.term_hashes)) matching
     WHERE (hold.id = ANY (p_ignored)) IS NOT TRUE
       AND EXISTS (SELECT FROM awa.active_rules active WHERE active.id = hold.id OFFSET 0)
     GROUP BY matching.seqs, matching.ids;
END $$;
