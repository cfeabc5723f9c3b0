-- Programs of schema version 31 call these functions, which only pass their arguments on.
CREATE OR REPLACE FUNCTION awa.put_back(
    p_operation uuid, p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[])
RETURNS SETOF awa.change_result
LANGUAGE sql VOLATILE AS $$
    SELECT * FROM awa.undo_changes(p_operation, p_ids, p_lanes, p_seqs, p_slots);
$$;

CREATE OR REPLACE FUNCTION awa.edit_jobs(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_spec jsonb,
    p_undo_of uuid)
RETURNS SETOF awa.change_result
LANGUAGE sql VOLATILE AS $$
    SELECT * FROM awa.edit_arguments(p_ids, p_lanes, p_seqs, p_slots, p_spec)
     WHERE p_undo_of IS NULL
    UNION ALL
    SELECT * FROM awa.undo_edits(p_undo_of, p_ids, p_lanes, p_seqs, p_slots)
     WHERE p_undo_of IS NOT NULL;
$$;

CREATE OR REPLACE FUNCTION awa.edited_recipe(p_recipe bytea, p_kind text, p_old json, p_new json)
RETURNS bytea
LANGUAGE sql STABLE RETURN awa.changed_recipe(p_recipe, p_kind, p_kind, p_old, p_new);

CREATE OR REPLACE FUNCTION awa.why_edit_stays(p_before jsonb, p_attempt smallint, p_args json,
                                              p_now_attempt smallint) RETURNS text
LANGUAGE sql STABLE
    RETURN awa.edit_undo_skip_reason(p_before, p_attempt, NULL, NULL, p_args, NULL, p_now_attempt,
                                     NULL);

-- These have other names today, and only other functions called them.
DROP FUNCTION IF EXISTS awa.since_left, awa.why_not_as_left;

-- For the dedupe of 0.4.0.
CREATE OR REPLACE FUNCTION awa.is_replaceable(p_id bigint, p_metadata jsonb,
                                              p_created_at timestamptz, p_run_at timestamptz)
RETURNS boolean
LANGUAGE sql STABLE
    RETURN CASE WHEN coalesce(p_metadata, '{}') = '{}' THEN true
                WHEN p_metadata ? '_awa_parent' OR p_metadata -> 'celery' ? 'group'
                     OR awa.continues_work(p_metadata) THEN false
                WHEN p_metadata ? '_awa_workflow' AND awa.with_journal(ARRAY[p_id]) <> '{}'
                     THEN false
                ELSE NOT awa.is_expired(p_metadata, p_created_at, greatest(now(), p_run_at)) END;

-- Returns the jobs in a range of ids that the filter field `anywhere` may select. Only programs
-- before schema version 41 call it.
-- index: that of awa.jobs_that_may_mention; each table's index on job_id or workflow_id
-- bound: the range
CREATE OR REPLACE FUNCTION awa.jobs_to_search(p_value text, p_from bigint, p_below bigint)
RETURNS SETOF bigint
LANGUAGE sql STABLE SET enable_seqscan = off SET jit = off AS $$
    SELECT unnest(awa.jobs_that_may_mention(ARRAY[p_value], p_from, p_below))
    UNION
    SELECT r.job_id FROM awa.job_records r
     WHERE r.job_id >= p_from AND r.job_id < p_below
       AND (awa.json_mentions(r.doc, ARRAY[p_value]) OR awa.bytes_mention(r.bytes, ARRAY[p_value]))
    UNION
    SELECT r.job_id FROM awa.job_results r
     WHERE r.job_id >= p_from AND r.job_id < p_below AND awa.json_mentions(r.value, ARRAY[p_value]);
$$;
