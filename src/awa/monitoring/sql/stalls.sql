-- Adds the run times of an interval to a histogram in which older intervals fade. Without the
-- rounding, a float would underflow after some days.
CREATE OR REPLACE FUNCTION awa.add_run_times(p_old float8[], p_new float8[]) RETURNS float8[]
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN p_new = '{}' THEN p_old ELSE ARRAY(
        SELECT round((coalesce(h.earlier, 0) * 0.98 + coalesce(h.added, 0))::numeric, 6)::float8
          FROM unnest(p_old, p_new) WITH ORDINALITY h(earlier, added, bucket)
         ORDER BY h.bucket) END;

-- Updates the pace of each queue and kind whose jobs have ended or begun to wait for something
-- else. A failed attempt that is retried isn't such an end, so calls that time out hide no stall.
-- bound: the names of one interval of the statistics; the tables of paces are small
CREATE OR REPLACE FUNCTION awa.note_paces() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    keep constant interval := '40 days';
BEGIN
    INSERT INTO awa.queue_paces AS p (queue, ended_at, run)
    SELECT n.name, n.at, CASE WHEN n.completed > 0 THEN n.run ELSE '{}' END FROM noted n
     WHERE n.scope = 'queue' AND n.completed + n.failed + n.cancelled + n.other > 0
        ON CONFLICT (queue) DO UPDATE
       SET ended_at = excluded.ended_at, run = awa.add_run_times(p.run, excluded.run);
    IF FOUND THEN DELETE FROM awa.queue_paces p WHERE p.ended_at < now() - keep; END IF;
    INSERT INTO awa.kind_paces AS p (kind, ended_at, run)
    SELECT DISTINCT ON (n.name) n.name, n.at, n.run FROM noted n
     WHERE n.scope = 'kind' AND n.completed > 0 ORDER BY n.name, n.at DESC
        ON CONFLICT (kind) DO UPDATE
       SET ended_at = excluded.ended_at, run = awa.add_run_times(p.run, excluded.run);
    IF FOUND THEN DELETE FROM awa.kind_paces p WHERE p.ended_at < now() - keep; END IF;
    PERFORM awa.note_busy_kinds(max(n.at)) FROM noted n HAVING count(*) > 0;
    PERFORM awa.request_stalled_stacks();
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER note_paces AFTER INSERT ON awa.activity
    REFERENCING NEW TABLE AS noted FOR EACH STATEMENT EXECUTE FUNCTION awa.note_paces();

-- Records the kinds that run in queues in which no job has ended in this interval, with their last
-- progress. A kind stays for a while after its jobs, because the statistics see their ends later.
-- index: ready_entries (lane_id, lane_seq), workflow_steps (workflow_id, key),
--        celery_results (job_id)
-- bound: awa.attempts, and the journals of those in quiet queues
-- params: at (the end of the interval)
CREATE OR REPLACE FUNCTION awa.note_busy_kinds(p_at timestamptz) RETURNS void
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    -- An earlier report may only say "started", which each retry of a hanging call would repeat.
    starting constant interval := '15 seconds';
BEGIN
    DELETE FROM awa.busy_kinds b
     WHERE b.seen_at NOT BETWEEN p_at - interval '30 seconds' AND p_at;
    INSERT INTO awa.busy_kinds AS b (queue, kind, began_at, progress_at, seen_at)
    SELECT l.queue, j.kind, min(a.claimed_at),
           max(j.progress_at) FILTER (WHERE j.progress_at > a.claimed_at + starting), p_at
      FROM awa.attempts a JOIN awa.lanes l ON l.lane_id = a.lane_id
      LEFT JOIN awa.queue_paces p ON p.queue = l.queue
     CROSS JOIN LATERAL (
           SELECT e.kind, greatest(
                      CASE WHEN num_nonnulls(a.progress, a.metadata) > 0 THEN a.updated_at END,
                      (SELECT max(s.recorded_at) FROM awa.workflow_steps s
                        WHERE s.workflow_id = a.job_id),
                      (SELECT max(c.changed_at) FROM awa.celery_results c
                        WHERE c.job_id = a.job_id)) AS progress_at
             FROM awa.ready_entries e
            WHERE (p.ended_at >= p_at) IS NOT TRUE
              AND e.lane_id = a.lane_id AND e.lane_seq = a.lane_seq LIMIT 1) j
     GROUP BY l.queue, j.kind
        ON CONFLICT (queue, kind) DO UPDATE
       SET progress_at = greatest(b.progress_at, excluded.progress_at), seen_at = excluded.seen_at;
END $$;

-- Asks the workers where the oldest attempts of each quiet queue are, once a minute for each. They
-- respond with their next heartbeat, so a diagnosis finds the stacks and needn't write or wait.
-- bound: awa.attempts, which has the attempts that are older than a few seconds
CREATE OR REPLACE FUNCTION awa.request_stalled_stacks() RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    quiet_since constant timestamptz := clock_timestamp() - interval '15 seconds';
    per_queue constant int := 50;
BEGIN
    INSERT INTO awa.handler_stacks (job_id, runtime_id, frames)
    SELECT DISTINCT ON (k.job_id) k.job_id, k.runtime_id, s.frames
      FROM (SELECT a.job_id, a.runtime_id, a.claimed_at,
                   row_number() OVER (PARTITION BY l.queue ORDER BY a.claimed_at) AS place
              FROM awa.attempts a JOIN awa.lanes l ON l.lane_id = a.lane_id
              LEFT JOIN awa.queue_paces p ON p.queue = l.queue
             WHERE (p.ended_at > quiet_since) IS NOT TRUE) k
      JOIN awa.runtimes t ON t.id = k.runtime_id AND t.state = 'alive'
      LEFT JOIN awa.handler_stacks s ON s.job_id = k.job_id AND s.requested_at >= k.claimed_at
     WHERE k.place <= per_queue AND (s.requested_at > now() - interval '1 minute') IS NOT TRUE
        ON CONFLICT (job_id) DO UPDATE
       SET runtime_id = excluded.runtime_id, requested_at = excluded.requested_at, taken_at = NULL,
           frames = excluded.frames;
    IF FOUND THEN
        DELETE FROM awa.handler_stacks s WHERE s.requested_at < now() - interval '1 hour';
    END IF;
END $$;
