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
-- index: the indexes of awa.jobs_that_may_mention; each table's index on job_id or workflow_id
-- bound: the range
CREATE OR REPLACE FUNCTION awa.jobs_to_search(p_value text, p_from bigint, p_below bigint)
RETURNS SETOF bigint
LANGUAGE sql STABLE SET enable_seqscan = off AS $$
    SELECT unnest(awa.jobs_that_may_mention(ARRAY[p_value], p_from, p_below))
    UNION
    SELECT r.job_id FROM awa.job_records r
     WHERE r.job_id >= p_from AND r.job_id < p_below
       AND (awa.json_mentions(r.doc, ARRAY[p_value]) OR awa.bytes_mention(r.bytes, ARRAY[p_value]))
    UNION
    SELECT r.job_id FROM awa.job_results r
     WHERE r.job_id >= p_from AND r.job_id < p_below AND awa.json_mentions(r.value, ARRAY[p_value]);
$$;

-- A leader of an older release must refuse the operations that it doesn't understand. It rejects
-- unknown kinds, fields and values itself, and `explain_older_leader` adds the advice. Whatever it
-- would misread needs a trigger with awa.refuse_older_leader.

-- Returns whether the runner of this step is older than a schema version. Runners before version 42
-- don't announce theirs.
CREATE OR REPLACE FUNCTION awa.is_older_leader(p_version int) RETURNS boolean
LANGUAGE sql STABLE
    RETURN coalesce(nullif(current_setting('awa.leader_version', true), '')::int, 0) < p_version;

-- Rolls back a step, which fails its operation. The argument says what the leader can't do.
CREATE OR REPLACE FUNCTION awa.refuse_older_leader() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RAISE EXCEPTION 'the maintenance leader is too old to %; finish the upgrade, and submit the '
                    'operation again', TG_ARGV[0] USING ERRCODE = '0A000';
END $$;

CREATE OR REPLACE FUNCTION awa.explain_older_leader() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF awa.is_older_leader((SELECT max(m.version) FROM awa.schema_migrations m)) THEN
        new.last_error := 'the maintenance leader runs an older release; finish the upgrade, and '
                          'submit the operation again. The leader reported: ' || new.last_error;
    END IF;
    RETURN new;
END $$;

-- A leader checks an operation in each step, so it rejects it in the first step that it takes.
CREATE OR REPLACE TRIGGER explain_older_leader BEFORE UPDATE OF state ON awa.batch_operations
    FOR EACH ROW WHEN (new.state = 'failed' AND new.last_error NOT LIKE '%finish the upgrade%'
                       AND new.runner_instance IS DISTINCT FROM old.runner_instance)
    EXECUTE FUNCTION awa.explain_older_leader();

CREATE OR REPLACE TRIGGER enforce_trial BEFORE UPDATE OF processed ON awa.batch_operations
    FOR EACH ROW WHEN (new.trial ->> 'state' NOT IN ('passed', 'overridden')
                       AND new.processed > (new.trial ->> 'jobs')::int)
    EXECUTE FUNCTION awa.refuse_older_leader('run a trial');

-- Returns whether an operation has listed a job that wasn't confirmed.
-- index: batch_operation_items and confirmed_jobs primary keys
-- bound: the items of the operation
-- The statement that ends a scan deletes the confirmed jobs, but a STABLE function still sees them.
CREATE OR REPLACE FUNCTION awa.has_unconfirmed_items(p_operation uuid) RETURNS boolean
LANGUAGE sql STABLE
    RETURN EXISTS (
        SELECT FROM awa.batch_operation_items i
         WHERE i.operation_id = p_operation
           AND NOT i.job_id <@ (SELECT coalesce(range_agg(c.ids), int8multirange())
                                  FROM awa.confirmed_jobs c WHERE c.operation_id = p_operation));

-- Release 0.7.0 ignores the search of an undo, and only its items tell it from 0.8.0. It lists too
-- many jobs, or with max_jobs the wrong ones, which shows at the end of the scan.
CREATE OR REPLACE TRIGGER enforce_undo_count BEFORE UPDATE OF total_matched ON awa.batch_operations
    FOR EACH ROW WHEN (new.undo_of IS NOT NULL AND new.total_matched > new.confirmed)
    EXECUTE FUNCTION awa.refuse_older_leader('run an undo with a search');

CREATE OR REPLACE TRIGGER enforce_undo_search
    BEFORE UPDATE OF left_before_scan ON awa.batch_operations
    FOR EACH ROW WHEN (CASE WHEN new.undo_of IS NOT NULL THEN awa.has_unconfirmed_items(new.id) END)
    EXECUTE FUNCTION awa.refuse_older_leader('run an undo with a search');

-- Release 0.8.0 leaves out the failed workflows if the filter also names completed ones.
CREATE OR REPLACE TRIGGER enforce_failed_workflows
    BEFORE UPDATE OF total_matched, processed ON awa.batch_operations
    FOR EACH ROW WHEN (new.op_kind = 'rerun' AND new.spec ->> 'from_step' IS NOT NULL
                       AND new.filter -> 'states' ? 'failed' AND awa.is_older_leader(42))
    EXECUTE FUNCTION awa.refuse_older_leader('rerun failed workflows');
