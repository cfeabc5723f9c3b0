-- Returns the open attempts that no worker holds and that awa.rescue can't find: their runtime has
-- ended or was deleted, or its last heartbeat left them out. open_since is null unless the runtime
-- is alive.
-- index: as awa.all_open_attempts, attempts primary key
-- bound: as awa.all_open_attempts
-- A heartbeat lists all attempts that the runtime claimed before its open_since and still holds. So
-- it doesn't matter how old the heartbeat is, or for how long an attempt has been running.
CREATE OR REPLACE FUNCTION awa.unheld_attempts(p_unchecked_max int)
RETURNS TABLE (runtime_id uuid, lane_id int, claim_no bigint, lane_seq bigint, job_id bigint,
               open_since timestamptz)
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    SELECT k.runtime_id, k.lane_id, k.claim_no, k.lane_seq, e.job_id, k.open_since
      FROM (SELECT o.*, CASE WHEN r.state = 'alive' THEN r.open_since END AS open_since
              FROM awa.all_open_attempts(p_unchecked_max) o
              LEFT JOIN LATERAL (SELECT * FROM awa.runtimes WHERE id = o.runtime_id OFFSET 0) r
                ON true
             WHERE r.id IS NULL OR r.settled
                -- An old transaction can keep a runtime that has ended from being settled.
                OR (r.state <> 'alive' AND o.claimed_at < r.open_since - interval '1 second'
                    AND o.lane_seq NOT IN (SELECT a.lane_seq FROM awa.attempts a))
                OR (r.state = 'alive' AND r.open_since <= clock_timestamp()
                    -- Claims in the future are from before the clock was set back.
                    AND o.claimed_at NOT BETWEEN r.open_since - interval '1 second'
                                             AND clock_timestamp() + interval '1 minute'
                    AND CASE WHEN r.held IS NULL
                             THEN o.claimed_at < r.open_since
                                  AND o.lane_seq NOT IN (SELECT a.lane_seq FROM awa.attempts a)
                             ELSE o.lane_seq NOT IN (SELECT unnest(t.held) FROM awa.runtimes t
                                                      WHERE t.state = 'alive') END)
            OFFSET 0) k
     CROSS JOIN LATERAL (SELECT j.job_id FROM awa.ready_entries j
                          WHERE j.lane_id = k.lane_id AND j.lane_seq >= k.lane_seq
                            AND j.lane_seq < k.lane_seq + 1 ORDER BY j.lane_seq LIMIT 1) e;
END $$;

-- Ends stranded attempts as failed, and returns their jobs. Call awa.check_claims first.
-- moves: running -> retryable | failed
-- index: as awa.unheld_attempts and awa.finish
-- bound: the running jobs are read, p_limit are rescued
-- If the runtime is alive, two different heartbeats must have left an attempt out, because one can
-- be wrong after the clock was set back.
CREATE OR REPLACE FUNCTION awa.rescue_stranded(p_limit int)
RETURNS TABLE (job_id bigint, kind text, queue text, state text, attempt int, max_attempts int,
               error text, host text, pid int)
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
DECLARE
    reason_text constant text := 'no worker held this attempt although it was running; '
                              'it is unknown whether the handler ran';
    due record;
    ended bigint[];
BEGIN
    PERFORM awa.require_read_committed();
    WITH unheld AS MATERIALIZED (
        SELECT * FROM awa.unheld_attempts(0)
    ), forgotten AS (
        DELETE FROM awa.stranded_attempts s
         WHERE CASE WHEN s.rescued_at IS NULL
                    THEN s.lane_seq NOT IN (SELECT u.lane_seq FROM unheld u)
                    ELSE s.rescued_at < now() - interval '1 hour' END
    ), recorded AS (
        INSERT INTO awa.stranded_attempts (lane_seq, open_since)
        SELECT u.lane_seq, u.open_since FROM unheld u ON CONFLICT DO NOTHING
    )
    SELECT array_agg(k.lane_id) AS lanes, array_agg(k.claim_no) AS nos,
           array_agg(k.lane_seq) AS seqs, array_agg(k.job_id) AS ids,
           array_agg(k.runtime_id) AS runtimes,
           array_agg(jsonb_build_object('kind', 'Stranded', 'error', reason_text,
                                        'runtime_id', k.runtime_id)) AS errors INTO due
      FROM (SELECT u.* FROM unheld u
             WHERE u.open_since IS NULL
                OR u.open_since <> (SELECT s.open_since FROM awa.stranded_attempts s
                                     WHERE s.lane_seq = u.lane_seq)
             ORDER BY u.lane_seq LIMIT p_limit) k;
    IF due.seqs IS NULL THEN RETURN; END IF;
    PERFORM awa.pause_point('rescue_stranded.before_finish');
    ended := ARRAY(SELECT f.lane_seq FROM awa.finish(
        NULL, due.lanes, due.nos, due.seqs,
        array_fill('retried'::text, ARRAY[cardinality(due.seqs)]), NULL, due.errors) f);
    UPDATE awa.stranded_attempts s SET rescued_at = now(), job_id = u.id
      FROM unnest(due.seqs, due.ids) u(seq, id) WHERE s.lane_seq = u.seq AND u.seq = ANY (ended);
    -- A deleted runtime's on_failed hooks are unknown, so use the hooks of the other runtimes.
    PERFORM awa.owe_follow_ups(ARRAY(
        SELECT u.id FROM unnest(due.seqs, due.ids) u(seq, id)
          JOIN awa.finished_jobs f ON f.job_id = u.id
         WHERE u.seq = ANY (ended)
           AND EXISTS (SELECT FROM awa.runtimes r WHERE f.kind = ANY (r.on_failed))));
    RETURN QUERY
    SELECT j.id, j.kind, j.queue, j.state::text, j.attempt::int, j.max_attempts::int, reason_text,
           r.host, r.pid
      FROM unnest(due.seqs, due.ids, due.runtimes) u(seq, id, runtime_id)
     CROSS JOIN LATERAL awa.find_job(u.id) j
      LEFT JOIN awa.runtimes r ON r.id = u.runtime_id
     WHERE u.seq = ANY (ended) ORDER BY j.id;
END $$;
