-- Functions that decide what happens to each job of a lost worker. A job's errors record the
-- crashes that occurred while it was running. After two crashes the job is a suspect. After three,
-- its worker runs it alone, and another crash fails it.
-- See docs/internals/workers.md#crashing-jobs.

-- Records a crash that a supervisor has seen, and returns whether this database knows the runtime.
-- moves: runtimes alive -> dead
-- index: runtimes and leases primary keys
-- params: runtime; the columns exit_reason, started and started_in_process of awa.runtimes; the
--         seconds since the crash
CREATE OR REPLACE FUNCTION awa.report_crash(p_runtime uuid, p_exit_reason text, p_started bigint[],
                                            p_started_in_process int, p_ago_s float8)
RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.require_read_committed();
    UPDATE awa.runtimes r
       SET state = 'dead', ended_at = clock_timestamp() - make_interval(secs => p_ago_s),
           exit_reason = p_exit_reason, started = p_started,
           started_in_process = p_started_in_process
     WHERE r.id = p_runtime AND r.state <> 'stopped';
    PERFORM awa.release_lease('maintenance', p_runtime);
    RETURN EXISTS (SELECT FROM awa.runtimes r WHERE r.id = p_runtime);
END $$;

-- Returns how many crashes occurred while a job was running. The count resets if the job is due a
-- day after the last crash, so that a workflow that runs for months doesn't accumulate them.
CREATE OR REPLACE FUNCTION awa.crashes_of(p_errors jsonb, p_run_at timestamptz) RETURNS int
LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN awa.iso_time(k.last ->> 'at') > p_run_at - interval '1 day'
                THEN (k.last -> 'crashes')::int ELSE 0 END
      FROM (SELECT jsonb_path_query_array(p_errors, '$[*] ? (@.crashes.type() == "number"
                       && @.crashes > 0 && @.crashes < 1000)') -> -1 AS last) k;
$$;

-- Returns the error of a started attempt whose runtime is gone.
-- params: the runtime; awa.judge_lost's verdict, the job's crashes, the other started attempts, and
--         the time of the claim
-- Without a report, the time of the crash is unknown. It was before the next heartbeat was due, so
-- in the first half of the time without heartbeats.
CREATE OR REPLACE FUNCTION awa.crash_error(r awa.runtimes, p_verdict text, p_crashes int,
                                           p_others int, p_claimed_at timestamptz) RETURNS jsonb
LANGUAGE sql STABLE
    RETURN jsonb_strip_nulls(jsonb_build_object(
        'kind', CASE p_verdict WHEN 'culprit' THEN 'WorkerKilled' ELSE 'RuntimeLost' END,
        'error', CASE p_verdict
            WHEN 'culprit' THEN concat(
                'this job killed its worker: it ran alone when the process ',
                coalesce(r.exit_reason, 'was lost; no supervisor saw a signal or exit code'),
                CASE WHEN p_crashes > 1 THEN format(' (crash %s of this job)', p_crashes) END)
            ELSE concat(
                'the worker process that had claimed this job ', coalesce(r.exit_reason, 'is gone'),
                '; it is unknown how far the handler got',
                CASE WHEN p_others > 0 THEN format(
                    '; this job shared the crash with %s other job%s', p_others,
                    CASE WHEN p_others > 1 THEN 's' END) END,
                CASE p_verdict WHEN 'spared' THEN '; the attempt does not count' END) END,
        'runtime_id', r.id,
        'duration_s', greatest(0, round(extract(epoch FROM r.ended_at - p_claimed_at - CASE
            WHEN r.exit_reason IS NULL THEN (r.ended_at - r.heartbeat_at) / 2 ELSE '0 s' END), 3)),
        'shared_with', nullif(p_others, 0),
        'exit', coalesce(r.exit_reason, CASE p_verdict WHEN 'culprit' THEN 'was lost' END),
        'crashes', CASE WHEN r.suspects IS NOT NULL AND NOT r.stopping THEN p_crashes END,
        'counts', CASE p_verdict WHEN 'spared' THEN false END));

-- Decides the outcome of each attempt of a lost runtime, and returns the arguments for awa.finish.
-- index: runtimes primary key, ready_entries (lane_id, lane_seq)
-- bound: the given rows
-- params: arrays of equal length: runtime, lane, lane_seq, the time of the claim
-- Jobs that aren't blamed are retried one by one over five seconds, so that fewer of them run
-- beside the crashing job again. The job that was claimed last is the likeliest cause, and goes
-- first. A job that must run alone is retried at once, while the restarted process is still idle.
CREATE OR REPLACE FUNCTION awa.judge_lost(p_runtimes uuid[], p_lanes int[], p_seqs bigint[],
                                          p_claimed_at timestamptz[])
RETURNS TABLE (lane_seq bigint, job_id bigint, outcome text, delay_s float8, error jsonb,
               has_hook boolean)
LANGUAGE sql VOLATILE AS $$
    -- The numbers of crashes from which a job is treated differently, as in crash_decision.py.
    WITH limits AS NOT MATERIALIZED (
        SELECT 2 AS suspect_from, 3 AS alone_from, 4 AS fails_from
    ), delays AS (
        SELECT 1 AS first_s, 4 AS spread_s
    ), judged AS (
        SELECT u.lane_seq, u.claimed_at, u.runtime, e.job_id,
               c.earlier + CASE WHEN facts.is_excused THEN 0 ELSE 1 END AS crashes,
               e.kind = ANY (r.on_failed) AS has_hook,
               CASE WHEN r.suspects IS NULL THEN 'counted'
                    WHEN u.lane_seq <> ALL (r.started) THEN 'unstarted'
                    -- A worker records each suspect before it starts it.
                    WHEN facts.was_suspect AND u.lane_seq <> ALL (r.suspects) THEN 'unstarted'
                    WHEN facts.is_last_crash AND facts.crashed_in_isolation THEN 'culprit'
                    WHEN facts.is_last_crash AND facts.crashed_alone THEN 'culprit'
                    WHEN facts.is_only_attempt AND facts.crashed_alone THEN 'culprit'
                    WHEN facts.is_only_attempt THEN 'counted'
                    ELSE 'spared' END AS verdict
          FROM unnest(p_runtimes, p_lanes, p_seqs, p_claimed_at) u(runtime, lane_id, lane_seq,
                                                                   claimed_at)
          JOIN awa.runtimes r ON r.id = u.runtime
         CROSS JOIN LATERAL (SELECT k.job_id, k.kind, k.max_attempts, k.errors,
                                    coalesce(k.run_at, k.created_at) AS run_at
                               FROM awa.ready_entries k
                              WHERE k.lane_id = u.lane_id AND k.lane_seq >= u.lane_seq
                                AND k.lane_seq < u.lane_seq + 1 ORDER BY k.lane_seq LIMIT 1) e
         CROSS JOIN LATERAL (SELECT awa.crashes_of(e.errors, e.run_at) OFFSET 0) c(earlier)
         CROSS JOIN limits
         CROSS JOIN LATERAL (
             SELECT c.earlier >= limits.suspect_from AS was_suspect,
                    c.earlier + 1 >= limits.fails_from AS is_last_crash,
                    e.max_attempts = 1 AS is_only_attempt,
                    -- A worker that dies while it stops blames no job.
                    NOT r.stopping AND r.started_in_process = 1 AS crashed_alone,
                    NOT r.stopping AND r.runs_alone AND u.lane_seq = r.watched
                        AS crashed_in_isolation,
                    -- A cleared suspect isn't charged with a crash while another was being watched.
                    u.lane_seq = ANY (r.cleared) AND r.watched = ANY (p_seqs) AS is_excused) facts
    )
    SELECT j.lane_seq, j.job_id,
           CASE j.verdict WHEN 'unstarted' THEN 'returned' WHEN 'culprit' THEN 'failed'
                ELSE 'retried' END,
           CASE WHEN j.verdict <> 'spared' THEN NULL
                WHEN j.crashes >= limits.alone_from THEN 0
                ELSE delays.first_s + delays.spread_s * percent_rank() OVER (
                    PARTITION BY j.runtime, j.verdict
                    ORDER BY j.claimed_at DESC, j.lane_seq DESC) END,
           CASE WHEN j.verdict <> 'unstarted' THEN awa.crash_error(
               r, j.verdict, j.crashes, coalesce(r.started_in_process, (count(*) FILTER (
                   WHERE j.verdict <> 'unstarted') OVER (PARTITION BY j.runtime))::int) - 1,
               j.claimed_at) END,
           j.has_hook
      FROM judged j JOIN awa.runtimes r ON r.id = j.runtime CROSS JOIN limits CROSS JOIN delays;
$$;
