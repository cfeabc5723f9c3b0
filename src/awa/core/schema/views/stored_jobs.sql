-- The queues and priorities of the lanes, in arrays whose subscript is the lane's id. Unlike those
-- of text[], the elements of a JSON array are found without reading the earlier ones.
CREATE OR REPLACE VIEW awa.lanes_by_id AS
SELECT '[null]' || jsonb_agg(l.queue ORDER BY id) AS queues,
       array_agg(coalesce(l.priority, 0::smallint) ORDER BY id) AS priorities
  FROM generate_series(1, (SELECT max(k.lane_id) FROM awa.lanes k)) id
  LEFT JOIN awa.lanes l ON l.lane_id = id;

-- Returns stored metadata as jobs show it. Removing a key copies the object, even if it is absent.
CREATE OR REPLACE FUNCTION awa.without_progress(p_metadata jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE PARALLEL SAFE
    RETURN CASE WHEN p_metadata ? '_awa_progress' THEN p_metadata - '_awa_progress'
                ELSE coalesce(p_metadata, '{}') END;

-- Every stored row of a job, including the older copies in the ring, for prefilters. A job's
-- current row has the values of awa.jobs, unless it `is_unsure`. In a lane, finalized_at and
-- runtime_id may be unknown. See docs/internals/search.md.
-- index: ready_entries (job_id), primary keys
-- bound: the whole store, without a condition on id
-- Each part reads one table without a join, so conditions and the order by id reach its scan.
CREATE OR REPLACE VIEW awa.stored_jobs AS
SELECT 'lanes' AS place, r.job_id AS id, r.kind,
       (SELECT l.queues FROM awa.lanes_by_id l) ->> r.lane_id AS queue,
       (SELECT l.priorities FROM awa.lanes_by_id l)[r.lane_id] AS priority,
       CASE WHEN r.is_passed THEN 'completed' ELSE 'available' END AS state,
       (r.attempt + r.is_passed::int)::smallint AS attempt, r.args, coalesce(r.tags, '{}') AS tags,
       awa.without_progress(r.metadata) AS metadata, coalesce(r.errors, '[]') AS errors,
       coalesce(r.run_at, r.created_at) AS run_at, r.created_at, r.closed_at AS finalized_at,
       r.runtime_id, r.unique_key, r.concurrency_key, r.route_shard, r.lane_id, r.lane_seq,
       r.is_unsure
  FROM awa.stored_lane_jobs r
UNION ALL
SELECT 'deferred', d.job_id, d.kind, d.queue, d.priority, d.state, d.attempt, d.args,
       coalesce(d.tags, '{}'),
       awa.without_progress(awa.shown_metadata(d.parent_step, d.run_at, d.metadata)),
       coalesce(d.errors, '[]'), awa.due_time(d.parent_step, d.run_at), d.created_at, NULL, NULL,
       d.unique_key, d.concurrency_key, d.route_shard, NULL, NULL, false
  FROM awa.deferred_jobs d
UNION ALL
SELECT 'finished', f.job_id, f.kind, f.queue, f.priority, f.state, f.attempt, f.args,
       coalesce(f.tags, '{}'), awa.without_progress(f.metadata),
       coalesce(f.errors, '[]'), coalesce(f.run_at, f.created_at), f.created_at, f.finalized_at,
       NULL, f.unique_key, f.concurrency_key, f.route_shard, NULL, NULL, false
  FROM awa.finished_jobs f;

-- Returns the ids of the jobs that completed in a period. For a statement that reads all jobs, this
-- is much faster than a look-up for each.
-- bound: the bound of awa.lane_jobs_completed_in, and the completed jobs in finished_jobs
CREATE OR REPLACE FUNCTION awa.completed_in_period(p_period tstzrange) RETURNS int8multirange
LANGUAGE sql STABLE AS $$
    SELECT awa.lane_jobs_completed_in(p_period)
           + coalesce(range_agg(int8range(f.job_id, f.job_id + 1)), '{}')
      FROM awa.finished_jobs f WHERE f.state = 'completed' AND f.finalized_at <@ p_period;
$$;
