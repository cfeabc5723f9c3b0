-- Stores the results of jobs that this transaction has completed.
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.store_results(p_ids bigint[], p_values json[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF current_setting('awa.has_kept_jobs', true) <> '' THEN  -- see awa.keep_job
        INSERT INTO awa.job_results (job_id, slot, value)
        SELECT u.id, coalesce(
                   (SELECT -1 FROM awa.finished_jobs f
                     WHERE f.job_id = u.id AND f.kept_until IS NOT NULL),
                   (SELECT s.slot FROM awa.result_slots s WHERE s.state = 'current')), u.value
          FROM unnest(p_ids, p_values) u(id, value);
    ELSE
        INSERT INTO awa.job_results (job_id, slot, value)
        SELECT u.id, (SELECT s.slot FROM awa.result_slots s WHERE s.state = 'current'), u.value
          FROM unnest(p_ids, p_values) u(id, value);
    END IF;
    IF current_setting('awa.completed_children', true) <> '' THEN
        PERFORM awa.keep_child_values(p_ids, p_values);
    END IF;
END $$;

-- Returns the result of a job, or null. VOLATILE, so that it sees the result of each job that
-- awa.find_job has shown as completed. It keeps no lock, so an array copies the value.
-- index: job_results (job_id)
CREATE OR REPLACE FUNCTION awa.result_of(p_id bigint) RETURNS json
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    results json[];
BEGIN
    results := ARRAY(SELECT r.value FROM awa.job_results r WHERE r.job_id = p_id LIMIT 1);
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN results[1];
END $$;

-- Truncates one slot whose results have expired, or opens the next slot. Returns pruned, rotated,
-- young (nothing to do) or busy (a reader such as pg_dump uses the slot).
-- params: the retention in seconds, the time (null: now)
CREATE OR REPLACE FUNCTION awa.expire_results(p_keep_s float8, p_now timestamptz DEFAULT NULL)
RETURNS text
LANGUAGE plpgsql VOLATILE SET lock_timeout = '50ms' AS $$
DECLARE
    now_ constant timestamptz := coalesce(p_now, clock_timestamp());
    keep constant interval := make_interval(secs => p_keep_s);
    -- Workers write into a closed slot until its rotation has committed.
    margin constant interval := '10 seconds';
    used smallint;
    unused smallint;
BEGIN
    SELECT min(s.slot) FILTER (WHERE s.state = 'current' AND s.since <= now_ - keep / 6),
           min(s.slot) FILTER (WHERE s.state = 'empty') INTO used, unused FROM awa.result_slots s;
    IF used IS NOT NULL AND unused IS NOT NULL
       AND EXISTS (SELECT FROM awa.job_results r WHERE r.slot = used) THEN
        UPDATE awa.result_slots s
           SET state = CASE s.slot WHEN used THEN 'closed' ELSE 'current' END, since = now_
         WHERE s.slot IN (used, unused);
        RETURN 'rotated';
    END IF;
    SELECT min(s.slot) INTO used FROM awa.result_slots s
     WHERE s.state = 'closed' AND s.since + margin <= now_ - keep;
    IF used IS NULL THEN RETURN 'young'; END IF;
    EXECUTE format('TRUNCATE awa.job_results_%s', used);
    UPDATE awa.result_slots s SET state = 'empty', since = now_, expired_until = s.since + margin
     WHERE s.slot = used;
    RETURN 'pruned';
EXCEPTION WHEN lock_not_available THEN
    RETURN 'busy';
END $$;

-- Returns whether a client waits for a job of this bucket (its id modulo 32), or for any job (-1).
-- The client's listener holds shared locks, which this function probes like awa.has_idle_worker.
CREATE OR REPLACE FUNCTION awa.is_awaited(p_bucket int DEFAULT -1) RETURNS boolean
LANGUAGE sql VOLATILE
    RETURN CASE WHEN pg_try_advisory_lock(awa.awaited_lock(), p_bucket)
                THEN NOT pg_advisory_unlock(awa.awaited_lock(), p_bucket) ELSE true END;

-- Notifies the clients that may wait for these jobs. NOTIFY allows 8,000 bytes.
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.announce_ends(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.notify_or_forward('awa_ended', string_agg(k.id::text, ','))
       FROM (SELECT id, row_number() OVER () / 300 AS part FROM unnest(p_ids) id
              WHERE awa.is_awaited((id % 32)::int)) k
      GROUP BY k.part;
END $$;

-- Announces the jobs of ended attempts. Reads their rows only while a client waits.
-- index: ready_entries (lane_id, lane_seq)
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.announce_attempts(p_lanes int[], p_seqs bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF awa.is_awaited() THEN
        PERFORM awa.announce_ends(array_agg(r.job_id))
           FROM unnest(p_lanes, p_seqs) u(lane_id, lane_seq)
          -- The range condition and ORDER BY force an index scan, as in awa.finish_with_outcomes.
          CROSS JOIN LATERAL (SELECT e.job_id FROM awa.ready_entries e
                               WHERE e.lane_id = u.lane_id AND e.lane_seq >= u.lane_seq
                                 AND e.lane_seq < u.lane_seq + 1 ORDER BY e.lane_seq LIMIT 1) r;
    END IF;
END $$;
