-- The ties of core/query/ties.py, for filters. `make schema` writes the generated parts.
--
-- They use three fixed aliases: `j` is the job, `r` the rule, and `f` its filter as columns.

-- Returns the keys of a job, which the views of jobs lack.
-- index: finished_jobs and deferred_jobs primary keys; ready_entries (job_id)
CREATE OR REPLACE FUNCTION awa.stored_keys(
    p_id bigint, OUT unique_key bytea, OUT concurrency_key text, OUT route_shard smallint)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    SELECT * INTO unique_key, concurrency_key, route_shard
      FROM (SELECT finished.unique_key, finished.concurrency_key, finished.route_shard
              FROM awa.finished_jobs finished WHERE finished.job_id = p_id
            UNION ALL
            SELECT deferred.unique_key, deferred.concurrency_key, deferred.route_shard
              FROM awa.deferred_jobs deferred WHERE deferred.job_id = p_id) job;
    IF FOUND THEN RETURN; END IF;
    SELECT entry.unique_key, entry.concurrency_key, entry.route_shard
      INTO unique_key, concurrency_key, route_shard
      FROM (SELECT entry.unique_key, entry.concurrency_key, entry.route_shard, entry.lane_seq
              FROM awa.ready_entries entry WHERE entry.job_id = p_id OFFSET 0) entry
     ORDER BY entry.lane_seq DESC LIMIT 1;
END $$;

-- Returns the concurrency key of each job that has one, among the completed jobs or the others.
-- bound: finished_jobs; the ring for completed jobs, otherwise the admitted and the deferred jobs
CREATE OR REPLACE FUNCTION awa.keyed_jobs(p_completed boolean)
RETURNS TABLE (job_id bigint, concurrency_key text)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT finished.job_id, finished.concurrency_key FROM awa.finished_jobs finished
    UNION ALL
    SELECT deferred.job_id, deferred.concurrency_key FROM awa.deferred_jobs deferred
     WHERE NOT p_completed
    UNION ALL
    SELECT admitted.job_id, admitted.key FROM awa.concurrency_admissions admitted
     WHERE NOT p_completed
    UNION ALL
    SELECT entry.job_id, entry.concurrency_key FROM awa.ready_entries entry
     WHERE p_completed AND NOT EXISTS (
               SELECT FROM awa.ready_entries later
                WHERE later.job_id = entry.job_id AND later.lane_seq > entry.lane_seq);
END;

-- Returns what the application has put into a job's metadata, and into its Celery headers.
CREATE OR REPLACE FUNCTION awa.own_metadata(p_metadata jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE
    RETURN p_metadata - ARRAY[
        -- generated: awa_keys
        '_awa_awaits', '_awa_call', '_awa_callback', '_awa_checkpoint', '_awa_compensates',
            '_awa_continued', '_awa_cron', '_awa_enqueued_by', '_awa_expires',
            '_awa_interrupted_at', '_awa_interruptions', '_awa_keep', '_awa_original_priority',
            '_awa_original_queue', '_awa_parent', '_awa_progress', '_awa_rerun_of', '_awa_resumes',
            '_awa_round', '_awa_scope', '_awa_sequential', '_awa_timeout', '_awa_trace',
            '_awa_turn', '_awa_unique', '_awa_unscoped', '_awa_workflow'
        -- end generated
        ] - 'celery' || CASE jsonb_typeof(p_metadata -> 'celery') WHEN 'object' THEN
        -- These describe the message, or a trace, and differ between equal calls.
        (p_metadata -> 'celery') - ARRAY[
            '_call', '_tick', 'id', 'root_id', 'parent_id', 'origin', 'eta', 'expires', 'expires_s',
            'retries', 'group', 'group_index', 'ignore_result', 'replaced_task_nesting',
            'traceparent', 'tracestate', 'baggage', 'sentry-trace', 'sentry-task-enqueued-time']
        ELSE '{}' END;

-- Returns the time after which a job doesn't start, by Awa's option `expires` or by Celery's.
CREATE OR REPLACE FUNCTION awa.expiry_time(p_metadata jsonb, p_created_at timestamptz)
RETURNS timestamptz
LANGUAGE plpgsql STABLE AS $$
DECLARE
    expiry constant jsonb := coalesce(p_metadata -> '_awa_expires',
                                     p_metadata #> '{celery,expires_s}',
                                     p_metadata #> '{celery,expires}');
BEGIN
    IF awa.outlives_expiry(p_metadata) THEN RETURN NULL; END IF;
    RETURN CASE jsonb_typeof(expiry)
           WHEN 'number' THEN awa.expiry_start(p_metadata, p_created_at)
                + make_interval(secs => greatest(0, least(expiry::numeric, 1e11)))
           -- Celery reads a time without an offset as UTC.
           WHEN 'string' THEN coalesce(awa.iso_time(expiry #>> '{}'),
                                       awa.iso_time(expiry #>> '{}' || 'Z')) END;
END $$;

-- Returns the enforced rules that match a job with these values, whether or not it has them now.
-- `holds`: the rule is a hold, or has parked the job.
-- index: the partial index of rules; deferred_jobs primary key
-- bound: the enforced rules
-- It leaves out the holds of operations, and rules whose own filter depends on this function.
CREATE OR REPLACE FUNCTION awa.rules_of_job(
    -- generated: job_parameters
    p_id bigint, p_kind text, p_queue text, p_priority int, p_state text, p_attempt int,
        p_created_at timestamptz, p_run_at timestamptz, p_tags text[], p_metadata jsonb,
        p_errors jsonb, p_args json
    -- end generated
) RETURNS TABLE (rule_id uuid, action text, value text, holds boolean)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    SELECT r.id, r.action, split.value, r.action = 'hold' OR EXISTS (
               SELECT FROM awa.deferred_jobs deferred
                WHERE deferred.job_id = p_id AND deferred.held_by = r.id)
      FROM (SELECT
            -- generated: job_columns
            p_id AS id, p_kind AS kind, p_queue AS queue, p_priority AS priority, p_state AS state,
                p_attempt AS attempt, p_created_at AS created_at, p_run_at AS run_at,
                p_tags AS tags, p_metadata AS metadata, p_errors AS errors, p_args AS args,
                (awa.stored_keys(p_id)).concurrency_key
            -- end generated
           ) j
     CROSS JOIN (SELECT rule.* FROM awa.active_rules rule
                  WHERE rule.guards_up_to IS NULL AND NOT awa.observes(rule.spec)
                    AND NOT rule.filter @> '{"ties": ["held"]}'
                    AND NOT rule.filter @> '{"ties_none": ["held"]}' OFFSET 0) r
     CROSS JOIN LATERAL awa.rule_filter(r.filter) f
     CROSS JOIN LATERAL awa.rule_value(r.spec ->> 'per', substr(r.spec ->> 'per', 5), j.kind,
                                       j.tags, j.args, j.metadata) split(value)
     WHERE CASE WHEN ((j.queue = ANY (r.queues)) IS NOT FALSE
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
                    j.priority, j.state, j.attempt, j.created_at, j.run_at, j.tags, j.metadata,
                    j.errors, j.args) @> f.ties::text[])
                AND (f.ties_none IS NULL OR cardinality(awa.ties_among(f.ties_none::text[], j.id,
                    j.kind, j.queue, j.priority, j.state, j.attempt, j.created_at, j.run_at, j.tags,
                    j.metadata, j.errors, j.args)) = 0)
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
                WHEN f.text IS NOT NULL AND NOT awa.has_words(f.text, j.kind, j.queue, j.tags)
                     OR f.workflow_id IS NOT NULL
                        AND (j.id <@ awa.descendants(f.workflow_id)) IS NOT TRUE THEN false
                ELSE coalesce(awa.contents_verdict(r.filter, j.id, j.errors, j.args)
                              AND (NOT r.filter ? 'exclude' OR awa.exclusions_verdict(
                                  r.filter, j.id, j.kind, j.queue, j.priority, j.state, j.attempt,
                                  j.created_at, j.run_at, j.tags, j.metadata, j.errors, j.args)),
                              r.action = 'hold') END;
END $$;

-- Returns whether a job matches none of a filter's exclusions, or null if that can't be decided.
CREATE OR REPLACE FUNCTION awa.exclusions_verdict(p_filter jsonb,
    -- generated: job_parameters
    p_id bigint, p_kind text, p_queue text, p_priority int, p_state text, p_attempt int,
        p_created_at timestamptz, p_run_at timestamptz, p_tags text[], p_metadata jsonb,
        p_errors jsonb, p_args json
    -- end generated
) RETURNS boolean
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    options constant jsonb := jsonb_strip_nulls(
        jsonb_build_object('large_args', p_filter -> 'large_args'));
BEGIN
    -- Unlike NOT EXISTS, this gives null if none matches but one is undecided.
    RETURN false = ALL (
        SELECT (coalesce(exclusion -> 'queue', exclusion -> 'queues') ? j.queue
                AND coalesce(exclusion -> 'state', exclusion -> 'states') ? j.state
                AND exclusion -> 'ids' @> to_jsonb(j.id)) IS NOT FALSE
               -- generated: exclusions
               AND (f.kind IS NULL OR j.kind = f.kind)
               AND (f.kinds IS NULL OR j.kind = ANY (f.kinds::text[]))
               AND (f.kind_prefix IS NULL OR starts_with(j.kind, f.kind_prefix))
               AND (f.priority IS NULL OR j.priority = f.priority::smallint)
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
               -- end generated
               AND (f.text IS NULL OR awa.has_words(f.text, j.kind, j.queue, j.tags))
               AND (f.workflow_id IS NULL OR (j.id <@ awa.descendants(f.workflow_id)) IS TRUE)
               AND CASE WHEN exclusion ?| '{args_contains,args_match,args_in}'
                             AND awa.args_are_unchecked(j.args, NULL, options <> '{}') THEN NULL
                        ELSE awa.contents_verdict(exclusion || options, j.id, j.errors, j.args) END
          FROM jsonb_array_elements(p_filter -> 'exclude') exclusion, awa.rule_filter(exclusion) f,
               (SELECT
                    -- generated: job_columns
                    p_id AS id, p_kind AS kind, p_queue AS queue, p_priority AS priority,
                        p_state AS state, p_attempt AS attempt, p_created_at AS created_at,
                        p_run_at AS run_at, p_tags AS tags, p_metadata AS metadata,
                        p_errors AS errors, p_args AS args, (awa.stored_keys(p_id)).concurrency_key
                    -- end generated
                    ) j);
END $$;

-- Returns whether each word of a text is in a job's kind, its queue or one of its tags.
CREATE OR REPLACE FUNCTION awa.has_words(p_text text, p_kind text, p_queue text, p_tags text[])
RETURNS boolean
LANGUAGE sql STABLE
    RETURN NOT EXISTS (
        SELECT FROM regexp_split_to_table(lower(p_text), '[[:space:]]+') word
         WHERE strpos(lower(array_to_string(ARRAY[p_kind, p_queue] || p_tags, ' ')), word) = 0);

-- Returns whether the errors and arguments of a job match a rule's filter, or null if that can't be
-- decided. awa.rule_verdicts does the same with a filter that it parses once for many jobs.
CREATE OR REPLACE FUNCTION awa.contents_verdict(p_filter jsonb, p_id bigint, p_errors jsonb,
                                                p_args json) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF NOT p_filter ?| '{error_contains,error_fingerprint,args_contains,args_match,args_in}' THEN
        RETURN true;
    END IF;
    RETURN (SELECT (num_nonnulls(parsed.error_contains, parsed.error_fingerprint) = 0
                    OR awa.errors_verdict(p_errors, parsed.error_contains, parsed.error_fingerprint,
                                          NULL, NULL))
               AND (num_nonnulls(parsed.args_contains, parsed.args_match) = 0
                    OR awa.args_verdict(p_args, parsed.args_contains, parsed.args_match,
                                        parsed.large_args IS NOT NULL, most.max_bytes,
                                        most.max_values))
               AND (NOT p_filter ? 'args_in' OR awa.lists_verdict(p_filter, p_id, p_args))
              FROM awa.rule_filter(p_filter) parsed,
                   awa.predicate_limits(p_filter ->> 'args_match') most);
END $$;

-- Returns which of the given ties a job has.
CREATE OR REPLACE FUNCTION awa.ties_among(p_ties text[],
    -- generated: job_parameters
    p_id bigint, p_kind text, p_queue text, p_priority int, p_state text, p_attempt int,
        p_created_at timestamptz, p_run_at timestamptz, p_tags text[], p_metadata jsonb,
        p_errors jsonb, p_args json
    -- end generated
) RETURNS text[]
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN ARRAY(
        SELECT asked.tie FROM unnest(p_ties) asked(tie), (SELECT
               -- generated: job_columns
               p_id AS id, p_kind AS kind, p_queue AS queue, p_priority AS priority,
                   p_state AS state, p_attempt AS attempt, p_created_at AS created_at,
                   p_run_at AS run_at, p_tags AS tags, p_metadata AS metadata, p_errors AS errors,
                   p_args AS args, (awa.stored_keys(p_id)).concurrency_key
               -- end generated
               ) j
         WHERE CASE asked.tie
               -- generated: ties
               WHEN 'held' THEN EXISTS (SELECT FROM awa.rules_of_job(j.id, j.kind, j.queue,
                   j.priority, j.state, j.attempt, j.created_at, j.run_at, j.tags, j.metadata,
                   j.errors, j.args) r WHERE r.holds)
               WHEN 'later' THEN j.run_at > now() AND j.state <> 'retryable'
                   AND NOT awa.continues_work(j.metadata)
               WHEN 'expiring' THEN (j.metadata ? '_awa_expires'
                   OR j.metadata -> 'celery' ?| '{expires,expires_s}')
                   AND NOT awa.outlives_expiry(j.metadata)
               WHEN 'labelled' THEN (j.tags <> '{}' OR j.metadata <> '{}'
                   AND awa.own_metadata(j.metadata) <> '{}')
               WHEN 'checkpointed' THEN j.metadata ? '_awa_checkpoint'
               WHEN 'interrupted' THEN j.metadata ? '_awa_interruptions'
               WHEN 'tick' THEN j.metadata ? '_awa_cron'
               WHEN 'debounced' THEN awa.is_debounced((awa.stored_keys(j.id)).unique_key)
               WHEN 'chained'
                   THEN (j.metadata #>> '{celery,_call,secret_canvas}' ~ '"(chain|callbacks|chord)":|^$'
                   OR j.metadata #> '{celery,_call}' ? 'content')
               WHEN 'grouped' THEN j.metadata -> 'celery' ? 'group'
               WHEN 'child' THEN j.metadata ? '_awa_parent'
               WHEN 'started' THEN (j.metadata ? '_awa_awaits' OR j.metadata ? '_awa_workflow'
                   AND (SELECT true FROM awa.workflow_steps s WHERE s.workflow_id = j.id LIMIT 1))
               WHEN 'callback' THEN (j.state = 'waiting_external' OR j.metadata ? '_awa_callback')
               WHEN 'compensation' THEN j.metadata ? '_awa_compensates'
               WHEN 'duplicate' THEN j.state = 'cancelled'
                   AND (j.errors #>> '{-1,error}') ^@ ANY (ARRAY['duplicate of job ',
                   'superseded by job ', 'its rerun was undone'])
               WHEN 'copy' THEN j.metadata ? '_awa_rerun_of'
               WHEN 'copied' THEN ((j.state = 'completed' OR j.metadata ? '_awa_workflow')
                   AND EXISTS (SELECT FROM awa.copies_of(j.id)))
               WHEN 'cancelled' THEN j.state = 'cancelled'
               WHEN 'unique' THEN (awa.stored_keys(j.id)).unique_key IS NOT NULL
               WHEN 'limited' THEN (awa.stored_keys(j.id)).concurrency_key IS NOT NULL
               WHEN 'sequential' THEN j.metadata ? '_awa_sequential'
               WHEN 'halting' THEN (j.state = 'failed' AND j.metadata -> '_awa_sequential' = 'true')
               WHEN 'overtaken' THEN CASE WHEN j.state = 'failed'
                   AND (SELECT f.concurrency_limit FROM awa.finished_jobs f
                   WHERE f.job_id = j.id) = 1
                   THEN j.id <@ (SELECT awa.overtaken_jobs(p_ids => NULL)) ELSE false END
               WHEN 'ordered' THEN (awa.stored_keys(j.id)).route_shard IS NOT NULL
               -- end generated
               END);
END $$;
