-- The parts of awa.rule_verdicts. Those that run for each job return a set of one row, because only
-- then does PostgreSQL inline a function with a subquery.

-- Returns the given rules that may match some positions of a lane, or null. Jobs have few distinct
-- kinds and tags, so comparing these excludes most rules without checking each job.
-- index: ready_entries (lane_id, lane_seq), the partial index of rules
-- bound: the given positions
CREATE OR REPLACE FUNCTION awa.candidate_rules(p_lane int, p_queue text, p_seqs int8multirange,
                                               p_rules uuid[]) RETURNS uuid[]
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN (
        WITH shapes AS MATERIALIZED (
            SELECT DISTINCT entry.kind, coalesce(entry.tags, '{}') AS tags
              FROM unnest(p_seqs) span
             CROSS JOIN LATERAL (SELECT entry.kind, entry.tags FROM awa.ready_entries entry
                                  WHERE entry.lane_id = p_lane AND entry.lane_seq >= lower(span)
                                    AND entry.lane_seq < upper(span) OFFSET 0) entry
        )
        SELECT array_agg(rule.id)
          FROM awa.active_rules rule CROSS JOIN LATERAL awa.rule_filter(rule.filter) parsed
         WHERE rule.id = ANY (p_rules) AND (rule.queues IS NULL OR p_queue = ANY (rule.queues))
           -- A field that the filter lacks compares as null, and excludes nothing.
           AND EXISTS (SELECT FROM shapes
                        WHERE (shapes.kind = parsed.kind AND shapes.kind = ANY (parsed.kinds)
                               AND starts_with(shapes.kind, parsed.kind_prefix)
                               AND shapes.tags && parsed.tags_any
                               AND (parsed.tag IS NULL OR parsed.tag = ANY (shapes.tags)))
                                  IS NOT FALSE));
END $$;

-- Returns the ids of the jobs at some positions of a lane, together with some other ids.
-- index: ready_entries (lane_id, lane_seq)
-- bound: the given positions
CREATE OR REPLACE FUNCTION awa.given_job_ids(p_lane int, p_seqs int8multirange, p_ids bigint[])
RETURNS int8multirange
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN (SELECT range_agg(int8range(given.id, given.id, '[]'))
              FROM (SELECT entry.job_id FROM unnest(p_seqs) span CROSS JOIN LATERAL (
                        SELECT entry.job_id FROM awa.ready_entries entry
                         WHERE entry.lane_id = p_lane AND entry.lane_seq >= lower(span)
                           AND entry.lane_seq < upper(span) OFFSET 0) entry
                    UNION ALL SELECT unnest(p_ids)) given(id));
END $$;

-- Returns a job's value for a rule's `per`. p_name is what follows `tag:` or `arg:`.
CREATE OR REPLACE FUNCTION awa.rule_value(p_per text, p_name text, p_kind text, p_tags text[],
                                          p_args json, p_metadata jsonb DEFAULT NULL)
RETURNS SETOF text
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT CASE WHEN p_per IS NULL THEN NULL
                WHEN p_per = 'kind' THEN p_kind
                WHEN starts_with(p_per, 'tag:') THEN (
                    SELECT substr(tag, length(p_name) + 2) FROM unnest(p_tags) tag
                     WHERE starts_with(tag, p_name || ':') LIMIT 1)
                WHEN NOT starts_with(p_per, 'arg:') THEN awa.metadata_text(p_metadata, p_per)
                WHEN awa.args_are_small(p_args) THEN awa.arg_key(p_args, p_name) END;
END;

-- Returns whether a rule has changed a job since the job was last scheduled.
-- index: rule_jobs primary key
CREATE OR REPLACE FUNCTION awa.was_changed_by(p_rule uuid, p_job bigint, p_run_at timestamptz)
RETURNS SETOF boolean
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT EXISTS (SELECT FROM awa.rule_jobs ruled
                    WHERE ruled.rule_id = p_rule AND ruled.job_id = p_job
                      AND ruled.outcome = 'changed'
                      AND (ruled.run_at <> p_run_at) IS NOT TRUE OFFSET 0);
END;

-- Returns whether a job was in one of the states that an operation selects, and the operation
-- hasn't reached it yet. A job with a position above p_up_to was deferred at the submission.
-- index: batch_operation_blocks primary key
CREATE OR REPLACE FUNCTION awa.awaits_operation(
    p_operation uuid, p_up_to bigint, p_states text[], p_job bigint, p_seq bigint,
    p_attempt smallint) RETURNS SETOF boolean
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT (p_states IS NULL OR 'available' = ANY (p_states)
            OR p_seq > p_up_to
               AND CASE WHEN p_attempt > 0 THEN 'retryable' ELSE 'scheduled' END = ANY (p_states))
           AND NOT EXISTS (SELECT FROM awa.item_of(p_operation, p_job) item
                            WHERE item.state <> 'pending' OFFSET 0);
END;
