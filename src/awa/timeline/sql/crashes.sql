-- Functions that record crashes, and find the kinds that cause them. See
-- docs/internals/workers.md#crashing-kinds.

-- Returns the crash of a runtime that is gone. No row if it ran no job, or was shutting down.
-- index: the indexes of awa.open_attempts, ready_entries (lane_id, lane_seq)
-- bound: the runtime's open attempts
CREATE OR REPLACE FUNCTION awa.crash_of(r awa.runtimes) RETURNS SETOF awa.crashes
LANGUAGE sql VOLATILE AS $$
    WITH running AS (
        SELECT e.kind, e.job_id,
               r.on_trial AND o.lane_seq = r.watched AND o.lane_seq = ANY (r.suspects) AS is_tried
          FROM awa.open_attempts(r.id, r.open_since - interval '1 second') o
         CROSS JOIN LATERAL (SELECT k.job_id, k.kind FROM awa.ready_entries k
                              WHERE k.lane_id = o.lane_id AND k.lane_seq >= o.lane_seq
                                AND k.lane_seq < o.lane_seq + 1 ORDER BY k.lane_seq LIMIT 1) e
         WHERE NOT r.stopping AND (r.started IS NULL OR o.lane_seq = ANY (r.started))
    )
    SELECT CASE WHEN r.exit_reason IS NULL THEN r.heartbeat_at ELSE r.ended_at END,
           CASE WHEN bool_or(j.is_tried) THEN 'trial' ELSE 'worker' END, r.release, r.started_at,
           array_agg(DISTINCT j.kind), CASE count(*) WHEN 1 THEN min(j.job_id) END, r.exit_reason
      FROM running j WHERE j.is_tried OR NOT EXISTS (SELECT FROM running t WHERE t.is_tried)
    HAVING count(*) > 0;
$$;

-- Stores a crash, and deletes some that are older than a day. Workers check the kinds again. The
-- timeline gets an event for a kind that is blamed from now on.
-- index: crashes_by_time
-- bound: 100 rows, and as awa.crashing_kinds
CREATE OR REPLACE FUNCTION awa.add_crash(p_crash awa.crashes) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    blamed text[] := ARRAY(SELECT k.kind FROM awa.crashing_kinds('{}') k
                            WHERE k.is_blamed AND k.release IS NOT DISTINCT FROM p_crash.release);
BEGIN
    DELETE FROM awa.crashes WHERE ctid = ANY (ARRAY(
        SELECT c.ctid FROM awa.crashes c WHERE c.at < now() - interval '1 day'
         ORDER BY c.at LIMIT 100 FOR UPDATE SKIP LOCKED));
    INSERT INTO awa.crashes SELECT p_crash.*;
    PERFORM awa.add_event('worker.kind_crashed', k.kind, '{}', jsonb_strip_nulls(
                jsonb_build_object('release', k.release, 'exit', k.exit_reason)), 'awa', NULL)
       FROM awa.crashing_kinds('{}') k
      WHERE k.is_blamed AND k.release IS NOT DISTINCT FROM p_crash.release
        AND k.kind = ANY (p_crash.kinds) AND k.kind <> ALL (blamed);
    PERFORM pg_notify('awa_control', '{"crashes": true}');
END $$;

-- Returns the kinds that may have caused a crash in the last ten minutes, for each release.
-- index: crashes_by_time, runtimes primary key, the indexes of awa.crash_of
-- bound: the newest 2,000 crashes of the last hour
-- params: runtimes that the caller knows to be gone, although they still count as alive
-- A kind is proven to crash once a process crashes while running only that kind. Earlier crashes
-- during which it ran are then attributed to it. A kind that ran during three unexplained crashes
-- is a suspect, unless they were simultaneous, as when a host is lost. A proven kind is blamed once
-- it has more crashes than a single job can cause.
CREATE OR REPLACE FUNCTION awa.crashing_kinds(p_gone uuid[])
RETURNS TABLE (release text, kind text, is_proven boolean, crashes int, seen_crashes int,
               is_blamed boolean, failed_trials int, last_at timestamptz,
               last_trial_at timestamptz, last_place text, exit_reason text)
LANGUAGE sql VOLATILE AS $$
    WITH recent AS MATERIALIZED (
        (SELECT * FROM awa.crashes c WHERE c.at > now() - interval '1 hour'
          ORDER BY c.at DESC LIMIT 2000)
        UNION ALL
        SELECT c.* FROM awa.runtimes r CROSS JOIN LATERAL awa.crash_of(r) c
         WHERE r.id = ANY (p_gone) AND r.state = 'alive'
    ), proven AS MATERIALIZED (
        SELECT c.release, c.kinds[1] AS kind, min(c.at) AS since
          FROM recent c WHERE c.place <> 'worker' GROUP BY 1, 2
    ), charged AS (
        SELECT c.*, k.kind FROM recent c CROSS JOIN LATERAL unnest(coalesce(
            (SELECT array_agg(p.kind) FROM proven p
              WHERE p.release IS NOT DISTINCT FROM c.release AND p.kind = ANY (c.kinds)
                AND c.at <= p.since), c.kinds)) k(kind)
    )
    SELECT c.release, c.kind, bool_or(c.place <> 'worker'), count(*)::int,
           count(c.exit_reason)::int,
           count(*) > 4 AND (bool_or(c.place <> 'worker' AND c.job_id IS NULL)
                             OR count(DISTINCT c.job_id) FILTER (WHERE c.place <> 'worker') > 1),
           (count(DISTINCT c.job_id) FILTER (WHERE c.place = 'trial'))::int, max(c.at),
           max(c.at) FILTER (WHERE c.place = 'trial'),
           (array_agg(c.place ORDER BY c.at DESC))[1],
           (array_agg(c.exit_reason ORDER BY c.at DESC))[1]
      FROM charged c GROUP BY c.release, c.kind
    HAVING max(c.at) > now() - interval '10 minutes'
       AND (bool_or(c.place <> 'worker') OR count(*) >= 3 AND max(c.worker_started_at) > min(c.at));
$$;

-- A lost worker's event has the time of its last heartbeat, because a leader may notice much later.
CREATE OR REPLACE FUNCTION awa.add_crash_event() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    crash awa.crashes := (SELECT c FROM awa.crash_of(new) c);
BEGIN
    PERFORM awa.add_event(
        CASE WHEN new.exit_reason IS NULL THEN 'worker.lost' ELSE 'worker.crashed' END,
        new.id::text, ARRAY(SELECT jsonb_object_keys(new.queues)),
        jsonb_strip_nulls(jsonb_build_object('host', new.host, 'pid', new.pid, 'roles', new.roles,
                                             'exit', new.exit_reason, 'release', new.release,
                                             'kinds', crash.kinds)),
        'awa', NULL, p_at => CASE WHEN new.exit_reason IS NULL THEN new.heartbeat_at END);
    PERFORM awa.add_crash(crash) WHERE crash.kinds IS NOT NULL;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER timeline AFTER UPDATE OF state ON awa.runtimes
    FOR EACH ROW WHEN (old.state = 'alive' AND new.state = 'dead')
    EXECUTE FUNCTION awa.add_crash_event();

-- Appends an event for each job that has failed with the error WorkerKilled.
-- params: arrays of equal length
CREATE OR REPLACE FUNCTION awa.add_culprit_events(p_jobs bigint[], p_kinds text[], p_queues text[],
                                                  p_errors jsonb[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.add_event('worker.killed_by_job', u.id::text, ARRAY[u.queue], jsonb_build_object(
                'kind', u.kind, 'exit', u.error -> 'exit',
                'crashes', coalesce(u.error -> 'crashes', u.error -> 'process_crashes')),
                'awa', NULL)
       FROM unnest(p_jobs, p_kinds, p_queues, p_errors) u(id, kind, queue, error);
END $$;

-- Appends an event for the jobs of a kind that go last after a shutdown. The doctor finds them by
-- the first ten IDs, because nothing else sets them apart in their lanes.
CREATE OR REPLACE FUNCTION awa.add_interruption_event(p_kind text, p_jobs bigint[], p_queues text[])
RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.add_event('worker.interrupted_again', p_kind, p_queues, jsonb_build_object(
                'jobs', cardinality(p_jobs), 'job_ids', p_jobs[:10]), 'awa', NULL);
END $$;
