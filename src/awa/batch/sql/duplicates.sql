-- Functions of the kind dedupe. Jobs are duplicates if they have the same kind and the same value,
-- and the same labels unless the search has `is:labelled`.

-- Returns the values of all tags with a name, in order. Null if there is none.
CREATE OR REPLACE FUNCTION awa.tag_values(p_tags text[], p_name text) RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN (SELECT array_agg(t ORDER BY t COLLATE "C") FROM unnest(p_tags) t
             WHERE starts_with(t, p_name || ':'))::text;

-- Returns whether Django's backend has stored these arguments, as core/django_calls.py.
CREATE OR REPLACE FUNCTION awa.is_django_call(p_args jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_args ?& '{kwargs,args,positional,backend}'
           AND jsonb_typeof(p_args -> 'kwargs') = 'object';

-- Returns arguments without the fields that only record how a Django task was enqueued.
CREATE OR REPLACE FUNCTION awa.compared_args(p_args jsonb) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    RETURN CASE WHEN awa.is_django_call(p_args)
                THEN p_args - '{positional,filled,priority,run_after}'::text[] ELSE p_args END;
END $$;

-- Returns the value by which a job is compared, or null if it has none.
-- params: `per`: kind, args, tag:NAME, arg:PATH, context:PATH or meta:PATH, where the last two read
--         no key with a dot after the prefix _awa_nested:; the job's columns
CREATE OR REPLACE FUNCTION awa.compared_value(p_per text, p_tags text[], p_args json,
                                              p_metadata jsonb DEFAULT NULL) RETURNS text
LANGUAGE sql STABLE
    RETURN CASE WHEN p_per = 'kind' THEN ''
                WHEN starts_with(p_per, 'tag:') THEN awa.tag_values(p_tags, substr(p_per, 5))
                WHEN starts_with(p_per, '_awa_nested:')
                     THEN nullif(awa.metadata_value(p_metadata, substr(p_per, 13)), '')
                WHEN awa.metadata_path(p_per) IS NOT NULL
                     THEN nullif(awa.metadata_text(p_metadata, p_per), '')
                WHEN NOT awa.args_are_small(p_args) THEN NULL
                WHEN p_per = 'args'
                     THEN sha256(convert_to(awa.compared_args(awa.readable_args(p_args))::text,
                                            'UTF8'))::text
                ELSE nullif(awa.arg_key(p_args, substr(p_per, 5)), '') END;

-- Returns a text that is equal for jobs with the same tags, scope, metadata and headers. If a job
-- has no declared scope, any value of its context may say whose work it is.
CREATE OR REPLACE FUNCTION awa.compared_labels(p_tags text[], p_metadata jsonb) RETURNS text
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    tags text[] := coalesce(p_tags, '{}');
    own jsonb := '{}';
BEGIN
    IF cardinality(tags) > 1 THEN
        tags := ARRAY(SELECT DISTINCT tag COLLATE "C" FROM unnest(tags) tag ORDER BY 1);
    END IF;
    IF p_metadata <> '{}' THEN
        own := awa.own_metadata(p_metadata);
    END IF;
    IF own ? '_awa_context' THEN
        RETURN tags::text || (own - '_awa_context')::text
               || coalesce(nullif(coalesce(awa.scope_of(p_metadata), own -> '_awa_context'),
                                  '{}')::text, '');
    END IF;
    RETURN tags::text || own::text;
END $$;

-- Locks the jobs that are kept in place of these duplicates, and returns for each duplicate its
-- kept job and why it must not be cancelled, or null.
-- index: batch_operations and batch_operation_blocks primary keys; the indexes of
--        awa.lock_waiting_set and awa.job_places
-- bound: the given jobs
-- params: the operation; its `per`; the result of awa.lock_waiting in this transaction
-- The lock keeps others from cancelling or editing a kept job until its duplicates are cancelled. A
-- kept job that is running or has completed needs none.
CREATE OR REPLACE FUNCTION awa.check_duplicates(
    p_operation uuid, p_per text, p_ids bigint[], p_lanes int[], p_seqs bigint[],
    p_slots smallint[])
RETURNS TABLE (job_id bigint, kept_id bigint, skip_reason text)
LANGUAGE plpgsql VOLATILE AS $$
#variable_conflict use_column
DECLARE
    outside constant bigint[] := awa.outside_lanes(p_ids, p_lanes);
    merges_labels constant boolean := (
        SELECT o.filter @> '{"ties": ["labelled"]}'
          FROM awa.batch_operations o WHERE o.id = p_operation);
    items record;
    unlocked bigint[];
BEGIN
    SELECT array_agg(i.job_id) AS ids, array_agg((i.before -> 'duplicate_of')::bigint) AS kept,
           array_agg(DISTINCT (i.before -> 'duplicate_of')::bigint) AS distinct_kept INTO items
      FROM (SELECT * FROM awa.items_of(p_operation, p_ids) ORDER BY job_id) i;
    IF items.ids IS NULL THEN RETURN; END IF;
    SELECT k.rest INTO unlocked FROM awa.lock_waiting_set(items.distinct_kept) k;
    PERFORM awa.pause_point('dedupe.after_locks');
    -- A new statement, so that it sees the kept jobs as they are now.
    RETURN QUERY
    WITH kept AS MATERIALIZED (
        SELECT k.id, k.kind, k.state,
               awa.compared_value(p_per, k.tags, k.args, k.metadata) AS value,
               awa.compared_labels(k.tags, k.metadata) AS labels,
               k.state IN ('available', 'scheduled', 'retryable', 'waiting_external') AS waits,
               awa.is_expired(k.metadata, k.created_at, greatest(now(), k.run_at)) AS is_expired
          FROM awa.job_places k WHERE k.id = ANY (items.distinct_kept)
    )
    SELECT j.job_id, u.kept_id,
           CASE WHEN NOT merges_labels AND k.labels <> awa.compared_labels(j.tags, j.metadata)
                     THEN 'labelled'
                WHEN k.waits AND k.id IN (SELECT unnest(unlocked)) THEN 'locked'
                WHEN k.id IS NULL OR k.state IN ('failed', 'cancelled') OR k.waits AND k.is_expired
                     THEN 'kept_job_ended'
                WHEN j.state = 'waiting_external' THEN j.state
                WHEN j.kind <> k.kind
                     OR (awa.compared_value(p_per, j.tags, j.args, j.metadata) = k.value)
                        IS NOT TRUE
                     THEN 'no_longer_duplicate' END
      FROM awa.locked_rows(outside, p_lanes, p_seqs, p_slots) j
      -- Full joins are never nested loops.
      FULL JOIN unnest(items.ids, items.kept) u(id, kept_id) ON u.id = j.job_id
      FULL JOIN kept k ON k.id = u.kept_id
     WHERE coalesce(j.job_id, 0) > 0;
END $$;

-- Cancels the locked jobs that are still duplicates of a job that will run or has run.
-- moves: available | scheduled | retryable -> cancelled
-- index: the indexes of awa.check_duplicates and awa.apply_changes
-- bound: the given rows
-- params: as awa.check_duplicates
-- Returns for each job moved, with the kept job in `before`, or the reason why it was skipped.
CREATE OR REPLACE FUNCTION awa.cancel_duplicates(
    p_operation uuid, p_per text, p_ids bigint[], p_lanes int[], p_seqs bigint[],
    p_slots smallint[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    outside constant bigint[] := awa.outside_lanes(p_ids, p_lanes);
    k record;
BEGIN
    PERFORM awa.require_read_committed();
    SELECT array_agg(c.job_id) FILTER (WHERE c.skip_reason IS NULL) AS ids,
           array_agg(c.kept_id) FILTER (WHERE c.skip_reason IS NULL) AS kept,
           array_agg(c.job_id) FILTER (WHERE c.skip_reason IS NOT NULL) AS skipped,
           array_agg(c.skip_reason) FILTER (WHERE c.skip_reason IS NOT NULL) AS reasons INTO k
      FROM awa.check_duplicates(p_operation, p_per, p_ids, p_lanes, p_seqs, p_slots) c;
    RETURN QUERY SELECT * FROM awa.left_alone(k.skipped, k.reasons);
    RETURN QUERY SELECT * FROM awa.apply_changes(ARRAY(
        SELECT c FROM awa.locked_jobs(outside, p_lanes, p_seqs, p_slots) j
          FULL JOIN unnest(k.ids, k.kept) u(id, kept_id) ON u.id = j.job_id
         CROSS JOIN LATERAL awa.change_of(
               j, 'cancelled', j.run_at,
               p_before => jsonb_build_object('error', NULL, 'duplicate_of', u.kept_id),
               p_errors => awa.with_operator_error(
                   j.errors, awa.cancel_error('duplicate of job ' || u.kept_id), j.attempt, now_)) c
         WHERE least(coalesce(j.job_id, 0), coalesce(u.id, 0)) > 0));
END $$;
