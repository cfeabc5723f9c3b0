-- Which rules match which jobs. A claim never executes stored SQL, so the conditions of
-- core/query/fields.py are copied here. `make schema` writes the generated parts.
--
-- The generated conditions use three fixed aliases: `j` is the job, `r` the rule, and `f` its
-- filter as columns. A field that the filter lacks is null.

-- Returns the names of a set of filter fields. core/query/field.py explains their traits.
CREATE OR REPLACE FUNCTION awa.filter_fields(p_set text) RETURNS text[]
LANGUAGE sql IMMUTABLE RETURN CASE p_set
    -- generated: field_sets
    WHEN 'all' THEN ARRAY['anywhere', 'args_contains', 'args_in', 'args_match', 'attempt_gte',
        'attempt_lt', 'awaits', 'concurrency_key', 'concurrency_key_prefix', 'concurrency_keys',
        'context_in', 'created_at_gte', 'created_at_lt', 'dlq_at_gte', 'dlq_at_lt', 'dlq_reason',
        'error_contains', 'error_fingerprint', 'errored_at_gte', 'errored_at_lt', 'exclude',
        'failed_at_gte', 'failed_at_lt', 'finalized_at_gte', 'finalized_at_lt', 'ids', 'ids_in',
        'is_workflow', 'kind', 'kind_prefix', 'kinds', 'large_args', 'metadata_in', 'near_matches',
        'operation_id', 'parent_id', 'priority', 'queue', 'queues', 'release', 'run_at_gte',
        'run_at_lt', 'running_since_gte', 'running_since_lt', 'state', 'states', 'tag',
        'tag_prefix', 'tags_all', 'tags_any', 'tags_none', 'text', 'ties', 'ties_none',
        'workflow_id']
    WHEN 'personal' THEN ARRAY['anywhere', 'args_contains', 'args_in', 'args_match', 'awaits',
        'concurrency_key', 'concurrency_key_prefix', 'concurrency_keys', 'context_in',
        'error_contains', 'metadata_in', 'tag', 'tag_prefix', 'tags_all', 'tags_any', 'tags_none',
        'text']
    WHEN 'excludes' THEN ARRAY['exclude', 'tags_none']
    WHEN 'public' THEN ARRAY['kind', 'kind_prefix', 'kinds', 'operation_id', 'queue', 'queues',
        'release', 'state', 'states', 'ties', 'ties_none']
    WHEN 'not_waiting' THEN ARRAY['dlq_at_gte', 'dlq_at_lt', 'dlq_reason', 'finalized_at_gte',
        'finalized_at_lt', 'running_since_gte', 'running_since_lt']
    WHEN 'not_in_rules' THEN ARRAY['anywhere', 'awaits', 'dlq_at_gte', 'dlq_at_lt', 'dlq_reason',
        'errored_at_gte', 'errored_at_lt', 'failed_at_gte', 'failed_at_lt', 'finalized_at_gte',
        'finalized_at_lt', 'ids', 'ids_in', 'operation_id', 'parent_id', 'release',
        'running_since_gte', 'running_since_lt', 'state', 'states']
    WHEN 'not_in_holds' THEN ARRAY['anywhere', 'awaits', 'parent_id', 'release']
    WHEN 'not_in_exclusions' THEN ARRAY['exclude', 'is_workflow', 'large_args', 'near_matches',
        'tag', 'tags_all', 'tags_any', 'tags_none', 'ties', 'ties_none']
    WHEN 'labels' THEN ARRAY['kind', 'kind_prefix', 'kinds', 'large_args', 'near_matches',
        'priority', 'queue', 'queues', 'state', 'states', 'tag', 'tag_prefix', 'tags_all',
        'tags_any', 'tags_none', 'text']
    WHEN 'ties' THEN ARRAY['callback', 'cancelled', 'chained', 'checkpointed', 'child',
        'compensation', 'copied', 'copy', 'debounced', 'duplicate', 'expiring', 'grouped',
        'halting', 'held', 'interrupted', 'labelled', 'later', 'limited', 'ordered', 'overtaken',
        'sequential', 'started', 'tick', 'unique']
    -- end generated
END;

-- Returns a filter as columns. Raises an error for a value of the wrong type.
CREATE OR REPLACE FUNCTION awa.rule_filter(p_filter jsonb)
RETURNS TABLE (
    -- generated: columns
    kind text, tag text, kinds text[], kind_prefix text, states text[], priority smallint,
        tags_any text[], tags_all text[], tags_none text[], attempt_gte int, attempt_lt int,
        created_at_gte timestamptz, created_at_lt timestamptz, run_at_gte timestamptz,
        run_at_lt timestamptz, failed_at_gte timestamptz, failed_at_lt timestamptz,
        errored_at_gte timestamptz, errored_at_lt timestamptz, error_contains text,
        error_fingerprint text, args_contains jsonb, args_match jsonpath, context_in jsonb,
        metadata_in jsonb, large_args text, workflow_id bigint, is_workflow boolean, ties text[],
        ties_none text[], operation_id text, tag_prefix text, concurrency_key text,
        concurrency_keys text[], concurrency_key_prefix text, text text
    -- end generated
) LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT * FROM jsonb_to_record(p_filter) parsed(
        -- generated: columns
        kind text, tag text, kinds text[], kind_prefix text, states text[], priority smallint,
            tags_any text[], tags_all text[], tags_none text[], attempt_gte int, attempt_lt int,
            created_at_gte timestamptz, created_at_lt timestamptz, run_at_gte timestamptz,
            run_at_lt timestamptz, failed_at_gte timestamptz, failed_at_lt timestamptz,
            errored_at_gte timestamptz, errored_at_lt timestamptz, error_contains text,
            error_fingerprint text, args_contains jsonb, args_match jsonpath, context_in jsonb,
            metadata_in jsonb, large_args text, workflow_id bigint, is_workflow boolean,
            ties text[], ties_none text[], operation_id text, tag_prefix text, concurrency_key text,
            concurrency_keys text[], concurrency_key_prefix text, text text
        -- end generated
    );
END;

-- Returns whether arguments match, or null if that can't be decided: they are too large to parse
-- or too costly to evaluate, jsonb can't hold them, or the predicate fails for them.
-- No error may escape, because it would end every claim that meets the job.
CREATE OR REPLACE FUNCTION awa.args_verdict(p_args json, p_contained jsonb, p_predicate jsonpath,
                                            p_large boolean, p_max_bytes bigint, p_max_values int)
RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
    parsed jsonb;
BEGIN
    IF NOT (p_large OR awa.args_are_small(p_args)) THEN RETURN NULL; END IF;
    parsed := awa.readable_args(p_args);
    IF NOT parsed @> p_contained THEN
        RETURN false;
    ELSIF parsed IS NULL OR num_nonnulls(p_max_bytes, p_max_values) > 0
                            AND awa.is_too_costly(p_args::text, p_max_bytes, p_max_values) THEN
        RETURN NULL;
    END IF;
    RETURN p_predicate IS NULL OR jsonb_path_match_tz(parsed, p_predicate, silent => true);
EXCEPTION WHEN OTHERS THEN
    RETURN NULL;
END $$;

-- Returns whether a job's errors match the fields of a filter that test them.
CREATE OR REPLACE FUNCTION awa.errors_verdict(
    p_errors jsonb, p_needle text, p_fingerprint text, p_from timestamptz, p_until timestamptz)
RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (p_errors <> '[]'
        AND (p_needle IS NULL OR EXISTS (
                 SELECT FROM jsonb_array_elements(p_errors) failure
                  WHERE strpos(concat_ws(': ', failure ->> 'kind', failure ->> 'error'), p_needle)
                            > 0))
        AND (p_fingerprint IS NULL OR awa.error_fingerprint(p_errors -> -1) = p_fingerprint)
        AND (num_nonnulls(p_from, p_until) = 0
             OR tstzrange(p_from, p_until) @> (p_errors -> -1 ->> 'at')::timestamptz)) IS TRUE;
EXCEPTION WHEN data_exception THEN
    RETURN NULL;
END $$;

-- Returns whether one of a job's errors occurred in a period, or null if a time can't be read.
-- A null bound leaves that end of the period open.
CREATE OR REPLACE FUNCTION awa.errored_verdict(
    p_errors jsonb, p_from timestamptz, p_until timestamptz) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM jsonb_array_elements(p_errors) failure
                    WHERE (failure ->> 'at')::timestamptz >= coalesce(p_from, '-infinity')
                      AND (failure ->> 'at')::timestamptz < coalesce(p_until, 'infinity'));
EXCEPTION WHEN data_exception THEN
    RETURN NULL;
END $$;

-- Returns a row for each job and each of the given rules that matches it, or (with a null verdict)
-- can't be evaluated for it.
-- index: the partial index of rules; ready_entries (lane_id, lane_seq); primary keys of
--        deferred_jobs, rule_jobs and batch_operation_blocks
-- bound: the given jobs, times the given rules
-- params: a lane and positions in it; ids of deferred jobs; active rules. `is_done`: the rule has
--         moved the job since it was last scheduled, or would leave it as it is. `value_key` is
--         null for a rule that doesn't split its jobs.
-- The hold of an operation that has reached the job doesn't match.
CREATE OR REPLACE FUNCTION awa.rule_verdicts(p_lane int, p_seqs int8multirange, p_deferred bigint[],
                                             p_rules uuid[])
RETURNS TABLE (rule_id uuid, action text, created_at timestamptz, job_id bigint, lane_seq bigint,
               slot smallint, run_at timestamptz, verdict boolean, is_done boolean, value text,
               value_key bigint)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
DECLARE
    lane constant awa.lanes := (
        SELECT queue_lane FROM awa.lanes queue_lane WHERE queue_lane.lane_id = p_lane);
    candidates uuid[] := p_rules;
BEGIN
    IF p_deferred IS NULL THEN
        candidates := awa.candidate_rules(p_lane, lane.queue, p_seqs, p_rules);
        IF candidates IS NULL THEN RETURN; END IF;
    END IF;
    RETURN QUERY
    WITH jobs AS MATERIALIZED (
        SELECT entry.kind, lane.queue, lane.priority, entry.attempt, entry.job_id, entry.lane_seq,
               entry.slot, entry.created_at, coalesce(entry.run_at, entry.created_at) AS run_at,
               coalesce(entry.tags, '{}') AS tags, entry.errors, entry.args, entry.metadata,
               entry.max_attempts, entry.job_id AS id, 'available' AS state, entry.concurrency_key
          FROM unnest(p_seqs) span
         CROSS JOIN LATERAL (
               SELECT entry.* FROM awa.ready_entries entry
                WHERE entry.lane_id = p_lane AND entry.lane_seq >= lower(span)
                  AND entry.lane_seq < upper(span) ORDER BY entry.lane_seq OFFSET 0) entry
        UNION ALL
        SELECT deferred.kind, deferred.queue, deferred.priority, deferred.attempt, deferred.job_id,
               NULL, NULL, deferred.created_at,
               awa.due_time(deferred.parent_step, deferred.run_at),
               coalesce(deferred.tags, '{}'), deferred.errors, deferred.args, deferred.metadata,
               deferred.max_attempts, deferred.job_id, deferred.state, deferred.concurrency_key
          FROM unnest(p_deferred) given(id)
         CROSS JOIN LATERAL (
               SELECT deferred.* FROM awa.deferred_jobs deferred
                WHERE deferred.job_id = given.id OFFSET 0) deferred
    )
    SELECT r.id, r.action, r.created_at, j.job_id, j.lane_seq, j.slot, j.run_at, j.verdict,
           j.is_done, j.value, CASE WHEN r.has_values THEN awa.value_key(j.value) END
      FROM (SELECT rule.*, rule.spec ->> 'per' AS per, substr(rule.spec ->> 'per', 5) AS per_name,
                   rule.spec ? 'per' OR rule.action = 'breaker' AS has_values,
                   -- A long list would otherwise be unpacked again for each job.
                   CASE WHEN rule.job_ids IS NOT NULL THEN rule.job_ids * (
                       SELECT int8multirange(int8range(min(job_id), max(job_id), '[]')) FROM jobs)
                   END AS listed_ids
              FROM awa.active_rules rule WHERE rule.id = ANY (candidates) OFFSET 0) r
     CROSS JOIN LATERAL awa.rule_filter(r.filter) f
     CROSS JOIN LATERAL (SELECT CASE WHEN f.workflow_id IS NOT NULL
                                THEN awa.descendants(f.workflow_id) END AS ids OFFSET 0) family
     CROSS JOIN LATERAL awa.predicate_limits(r.filter ->> 'args_match') most
     -- Lateral, so that each filter is parsed once. Cheap conditions come first.
     CROSS JOIN LATERAL (
           SELECT j.job_id, j.lane_seq, j.slot, j.run_at, value,
                  (num_nonnulls(f.error_contains, f.error_fingerprint, f.failed_at_gte,
                                f.failed_at_lt) = 0
                   OR awa.errors_verdict(j.errors, f.error_contains, f.error_fingerprint,
                                         f.failed_at_gte, f.failed_at_lt))
                  AND (num_nonnulls(f.errored_at_gte, f.errored_at_lt) = 0
                       OR awa.errored_verdict(j.errors, f.errored_at_gte, f.errored_at_lt))
                  AND (num_nonnulls(f.args_contains, f.args_match) = 0
                       OR awa.args_verdict(j.args, f.args_contains, f.args_match,
                                           f.large_args IS NOT NULL, most.max_bytes,
                                           most.max_values))
                  -- Only the hold of an operation has a list.
                  AND (NOT r.filter ?| '{args_in,ids_in}'
                       OR awa.lists_verdict(r.filter, j.job_id, j.args))
                  AND (NOT r.filter ? 'exclude'
                       OR awa.exclusions_verdict(r.filter, j.id, j.kind, j.queue, j.priority,
                                                 j.state, j.attempt, j.created_at, j.run_at, j.tags,
                                                 j.metadata, j.errors, j.args)) AS verdict,
                  CASE (CASE r.action
                        -- generated: done
                        WHEN 'move_queue' THEN (j.queue = r.spec ->> 'queue'
                            AND (j.priority = (r.spec ->> 'priority')::smallint) IS NOT FALSE) IS TRUE
                        WHEN 'set_priority'
                            THEN (j.priority = (r.spec ->> 'priority')::smallint) IS TRUE
                        -- end generated
                        END)
                  WHEN true THEN true WHEN false THEN was_changed ELSE false END AS is_done
             FROM jobs j,
                  awa.rule_value(r.per, r.per_name, j.kind, j.tags, j.args, j.metadata) value,
                  awa.was_changed_by(r.id, j.job_id, j.run_at) was_changed,
                  awa.awaits_operation(r.id, r.guards_up_to,
                                       CASE WHEN j.state <> ALL (f.states) THEN f.states END,
                                       j.job_id, j.lane_seq, j.attempt) awaits
            WHERE CASE WHEN (
                       (j.queue = ANY (r.queues) AND j.job_id <@ family.ids
                        AND j.job_id <= r.guards_up_to AND r.listed_ids @> j.job_id) IS NOT FALSE
                       -- generated: conditions
                       AND (f.kind IS NULL OR j.kind = f.kind)
                       AND (f.tag IS NULL OR f.tag::text = ANY (j.tags))
                       AND (f.kinds IS NULL OR j.kind = ANY (f.kinds::text[]))
                       AND (f.kind_prefix IS NULL OR starts_with(j.kind, f.kind_prefix))
                       AND (f.priority IS NULL OR j.priority = f.priority::smallint)
                       AND (f.tags_any IS NULL OR j.tags && f.tags_any::text[])
                       AND (f.tags_all IS NULL OR j.tags @> f.tags_all::text[])
                       AND (f.tags_none IS NULL OR NOT j.tags && f.tags_none::text[])
                       AND (f.attempt_gte IS NULL OR j.attempt >= f.attempt_gte)
                       AND (f.attempt_lt IS NULL OR j.attempt < f.attempt_lt)
                       AND (f.created_at_gte IS NULL OR j.created_at >= f.created_at_gte)
                       AND (f.created_at_lt IS NULL OR j.created_at < f.created_at_lt)
                       AND (f.run_at_gte IS NULL OR j.run_at >= f.run_at_gte)
                       AND (f.run_at_lt IS NULL OR j.run_at < f.run_at_lt)
                       AND (f.context_in IS NULL OR awa.metadata_verdict('context', f.context_in,
                           j.metadata))
                       AND (f.metadata_in IS NULL OR awa.metadata_verdict('meta', f.metadata_in,
                           j.metadata))
                       AND (f.is_workflow IS NULL
                           OR ((j.metadata ? '_awa_workflow') IS TRUE) = f.is_workflow)
                       AND (f.ties IS NULL OR awa.ties_among(f.ties::text[], j.id, j.kind, j.queue,
                           j.priority, j.state, j.attempt, j.created_at, j.run_at, j.tags,
                           j.metadata, j.errors, j.args) @> f.ties::text[])
                       AND (f.ties_none IS NULL OR cardinality(awa.ties_among(f.ties_none::text[],
                           j.id, j.kind, j.queue, j.priority, j.state, j.attempt, j.created_at,
                           j.run_at, j.tags, j.metadata, j.errors, j.args)) = 0)
                       AND (f.operation_id IS NULL
                           OR CASE WHEN (SELECT awa.operation_chain(f.operation_id))::uuid[] IS NOT NULL
                           THEN EXISTS (SELECT FROM (SELECT unnest((SELECT awa.operation_chain(f.operation_id))::uuid[])) part(id),
                           (SELECT unnest(ARRAY[j.id, awa.original_of(j.metadata)])) listed(id),
                           awa.item_of(part.id, listed.id) item WHERE item.state = 'processed'
                           AND item.changed_id = j.id OFFSET 0) END)
                       AND (f.tag_prefix IS NULL OR EXISTS (SELECT FROM unnest(j.tags) t(tag)
                           WHERE starts_with(t.tag, f.tag_prefix)))
                       AND (f.concurrency_key IS NULL OR j.concurrency_key = f.concurrency_key)
                       AND (f.concurrency_keys IS NULL
                           OR j.concurrency_key = ANY (f.concurrency_keys::text[]))
                       AND (f.concurrency_key_prefix IS NULL OR starts_with(j.concurrency_key,
                           f.concurrency_key_prefix))
                       AND (r.action <> 'cancel' OR ((j.metadata ? '_awa_compensates')) IS NOT TRUE
                           OR r.filter ?| '{kind,kinds,ids,ids_in}'::text[]
                           OR f.ties @> '{compensation}'::text[])
                       -- end generated
                       ) IS NOT TRUE THEN false
                       WHEN f.text IS NOT NULL
                            AND NOT awa.has_words(f.text, j.kind, j.queue, j.tags)
                       THEN false
                       ELSE r.guards_up_to IS NULL OR awaits END
           OFFSET 0) j
     WHERE j.verdict IS NOT FALSE;
END $$;

-- Returns a row for each job and each enforced rule that applies to it or can't be evaluated for
-- it.
-- index: the indexes of awa.rules_to_check and awa.rule_verdicts; rule_values and rule_jobs primary
--        keys
-- bound: the given jobs, times the enforced rules that can match them
-- params: a lane and positions in it; ids of deferred jobs; rules to leave out. `wins` marks what
--         applies to a job now: cancel, else hold, else the oldest change, else all rules that
--         admit jobs. Only a hold wins without being sure. `has_turn`: a watched rule has let the
--         job through.
-- A rule that is done with a job isn't returned, but it still overrules newer rules of its action.
-- A turn is good for one attempt, and only while the value's state stays the same.
CREATE OR REPLACE FUNCTION awa.match_rules(p_lane int, p_seqs int8multirange, p_deferred bigint[],
                                           p_ignored uuid[] DEFAULT NULL)
RETURNS TABLE (rule_id uuid, action text, job_id bigint, lane_seq bigint, slot smallint,
               is_sure boolean, wins boolean, rank int, run_at timestamptz, value text,
               value_key bigint, has_turn boolean)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH verdicts AS MATERIALIZED (
        SELECT matched.*, traits.rank, traits.admits, traits.changes_jobs, tracked.since
          FROM awa.rules_to_check(p_lane, p_seqs, p_deferred, p_ignored) checked
         CROSS JOIN awa.rule_verdicts(p_lane, checked.seqs, checked.deferred_ids, checked.rules)
               matched
          JOIN awa.rule_actions traits ON traits.action = matched.action
          LEFT JOIN LATERAL (
               SELECT tracked.since FROM awa.rule_values tracked
                WHERE traits.is_watched AND tracked.rule_id = matched.rule_id
                  AND tracked.value_key = matched.value_key AND tracked.state <> 'closed'
               OFFSET 0) tracked
            ON true
         WHERE NOT traits.is_watched OR tracked.since IS NOT NULL
    )
    SELECT matched.rule_id, matched.action, matched.job_id, matched.lane_seq, matched.slot,
           matched.verdict IS NOT NULL, matched.applies
           AND (row_number() OVER turn = 1 OR first_value(matched.admits) OVER turn), matched.rank,
           matched.run_at, matched.value, matched.value_key,
           matched.since IS NOT NULL AND EXISTS (
               SELECT FROM awa.rule_jobs ruled
                WHERE ruled.rule_id = matched.rule_id AND ruled.job_id = matched.job_id
                  AND ruled.outcome = 'let_through'
                  AND ruled.run_at = matched.run_at AND ruled.at >= matched.since OFFSET 0)
      FROM (SELECT *, verdict IS NOT NULL OR action = 'hold' AS applies,
                   changes_jobs AND action <> 'cancel' AND count(verdict) OVER (
                       PARTITION BY job_id, action ORDER BY created_at, rule_id) > 1 AS is_overruled
              FROM verdicts) matched
     WHERE NOT matched.is_done AND NOT matched.is_overruled
    WINDOW turn AS (PARTITION BY matched.job_id ORDER BY NOT matched.applies, matched.rank,
                    matched.created_at, matched.rule_id);
END $$;
