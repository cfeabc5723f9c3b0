-- Functions of earlier releases that have other parameters or names today. They only pass their
-- arguments on. See docs/reference/stability.md.
CREATE OR REPLACE FUNCTION awa.enqueue_unique_many(
    p_queue text, p_kinds text[], p_args text[], p_priorities smallint[], p_run_ats timestamptz[],
    p_max_attempts smallint[], p_tags jsonb[], p_metadata jsonb[], p_ordering_keys text[],
    p_unique jsonb[], p_concurrency_keys text[] DEFAULT NULL, p_limits smallint[] DEFAULT NULL)
RETURNS TABLE (ord int, job_id bigint, outcome text, state text, created_at timestamptz)
LANGUAGE sql VOLATILE AS $$
    SELECT * FROM awa.enqueue_many(coalesce(p_args, '{}')::json[], (
        SELECT coalesce(jsonb_agg(to_jsonb(o) - 'ordinality' || jsonb_build_object('queue', p_queue)
                                  ORDER BY o.ordinality), '[]')
          FROM unnest(p_kinds, p_priorities, p_run_ats, p_max_attempts, p_tags, p_metadata,
                      p_ordering_keys, p_unique, p_concurrency_keys, p_limits) WITH ORDINALITY
               AS o(kind, priority, run_at, max_attempts, tags, metadata, ordering_key, unique_opts,
                    concurrency_key, concurrency_limit)));
$$;

CREATE OR REPLACE FUNCTION awa.enqueue_limited(
    p_queue text, p_kinds text[], p_args text[], p_priorities smallint[], p_run_ats timestamptz[],
    p_max_attempts smallint[], p_tags jsonb[], p_metadata jsonb[], p_ordering_keys text[],
    p_keys text[], p_limits smallint[])
RETURNS TABLE (ord int, job_id bigint, state text)
LANGUAGE sql VOLATILE AS $$
    SELECT e.ord, e.job_id, e.state FROM awa.enqueue_unique_many(
        p_queue, p_kinds, p_args, p_priorities, p_run_ats, p_max_attempts, p_tags, p_metadata,
        p_ordering_keys, NULL, p_keys, p_limits) e;
$$;

CREATE OR REPLACE FUNCTION awa.enqueue_many(
    p_queue text, p_kinds text[], p_args text[], p_priorities smallint[], p_run_ats timestamptz[],
    p_max_attempts smallint[], p_tags jsonb[], p_metadata jsonb[], p_ordering_keys text[])
RETURNS TABLE (ord int, job_id bigint, state text)
LANGUAGE sql VOLATILE AS $$
    SELECT * FROM awa.enqueue_limited(p_queue, p_kinds, p_args, p_priorities, p_run_ats,
                                      p_max_attempts, p_tags, p_metadata, p_ordering_keys, NULL,
                                      NULL);
$$;

CREATE OR REPLACE FUNCTION awa.enqueue_unique(
    kind text, args json, queue text, priority int, run_at timestamptz, max_attempts int,
    tags text[], metadata jsonb, ordering_key text, unique_opts jsonb,
    concurrency_key text DEFAULT NULL, concurrency_limit int DEFAULT 1,
    OUT job_id bigint, OUT outcome text, OUT state text, OUT created_at timestamptz)
LANGUAGE sql VOLATILE AS $$
    SELECT e.job_id, e.outcome, e.state, e.created_at
      FROM awa.enqueue_many(ARRAY[args], jsonb_build_array(jsonb_build_object(
               'kind', kind, 'queue', queue, 'priority', priority, 'run_at', run_at,
               'max_attempts', max_attempts, 'tags', tags, 'metadata', metadata,
               'ordering_key', ordering_key, 'unique_opts', unique_opts,
               'concurrency_key', concurrency_key, 'concurrency_limit', concurrency_limit))) e;
$$;

CREATE OR REPLACE FUNCTION awa.enqueue_alike(
    p_queue text, p_kind text, p_args text[], p_priority int, p_run_at timestamptz,
    p_max_attempts int, p_tags text[], p_metadata jsonb, p_ordering_key text,
    OUT job_ids bigint[], OUT state text, OUT created_at timestamptz)
LANGUAGE sql VOLATILE AS $$
    SELECT * FROM awa.enqueue_alike(coalesce(p_args, '{}')::json[], jsonb_populate_record(
        awa.default_options(), jsonb_build_object(
            'kind', p_kind, 'queue', p_queue, 'priority', p_priority, 'run_at', p_run_at,
            'max_attempts', p_max_attempts, 'tags', p_tags, 'metadata', p_metadata,
            'ordering_key', p_ordering_key)));
$$;

-- The client of format 1 calls this, so applications can enqueue jobs during the upgrade.
CREATE OR REPLACE PROCEDURE awa.enqueue_and_wake(
    kind text, args json, queue text, priority int, run_at timestamptz, max_attempts int,
    tags text[], metadata jsonb, ordering_key text, INOUT job_id bigint DEFAULT NULL,
    INOUT state text DEFAULT NULL, INOUT created_at timestamptz DEFAULT NULL)
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT e.job_ids[1], e.state, e.created_at FROM awa.enqueue_alike(
        queue, kind, ARRAY[args::text], priority, run_at, max_attempts, tags, metadata,
        ordering_key) e;
$$;

-- Programs of schema version 31 move jobs to and from the dead letters with these functions.
-- params: locked jobs; the changes of each job, or one object for all of them
CREATE OR REPLACE FUNCTION awa.change_jobs(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_changes jsonb[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    k record;
BEGIN
    FOR k IN
        SELECT coalesce(u.changes, p_changes[1]) AS changes, array_agg(u.id) AS ids,
               array_agg(u.lane_id) AS lanes, array_agg(u.seq) AS seqs, array_agg(u.slot) AS slots,
               array_agg(coalesce(u.changes, p_changes[1])) AS befores,
               array_agg(coalesce(u.changes, p_changes[1]) ->> 'skip') AS skips
          FROM unnest(p_ids, p_lanes, p_seqs, p_slots, p_changes) u(id, lane_id, seq, slot, changes)
         WHERE u.id IS NOT NULL GROUP BY 1 ORDER BY min(u.id)
    LOOP
        IF k.changes ? 'skip' THEN
            RETURN QUERY SELECT * FROM awa.left_alone(k.ids, k.skips);
        ELSIF k.changes ? 'attempt' AND NOT k.changes ? 'dlq' THEN
            RETURN QUERY SELECT * FROM awa.retry_letters(
                k.ids, k.changes ->> 'queue', (k.changes ->> 'priority')::int,
                (k.changes ->> 'run_at')::timestamptz);
        ELSE
            RETURN QUERY SELECT * FROM awa.restore_jobs(k.ids, k.lanes, k.seqs, k.slots, k.befores);
        END IF;
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION awa.letter_retry(p_queue text, p_priority int, p_run_at timestamptz)
RETURNS jsonb LANGUAGE sql VOLATILE
    RETURN jsonb_strip_nulls(jsonb_build_object(
        'state', CASE WHEN p_run_at > clock_timestamp() THEN 'scheduled' ELSE 'available' END,
        'attempt', 0, 'run_at', p_run_at, 'queue', p_queue, 'priority', p_priority));
