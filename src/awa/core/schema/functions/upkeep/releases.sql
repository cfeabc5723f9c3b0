-- Every runtime that a job may refer to.
CREATE OR REPLACE VIEW awa.known_runtimes AS
SELECT t.id, t.release, t.host, t.pid, t.state, t.started_at, t.ended_at FROM awa.runtimes t
UNION ALL
SELECT p.id, p.release, p.host, p.pid, p.state, p.started_at, p.ended_at FROM awa.past_runtimes p;

-- Returns a runtime's last sign of life. A dead runtime's ended_at is when its death was noticed.
CREATE OR REPLACE FUNCTION awa.last_seen(p_state text, p_heartbeat_at timestamptz,
                                         p_silent_since timestamptz, p_ended_at timestamptz)
RETURNS timestamptz
LANGUAGE sql IMMUTABLE
    RETURN CASE p_state WHEN 'stopped' THEN p_ended_at
                        ELSE coalesce(p_silent_since, p_heartbeat_at) END;

-- Keeps the release of a deleted runtime.
CREATE OR REPLACE FUNCTION awa.keep_past_runtime() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    INSERT INTO awa.past_runtimes (id, release, host, pid, state, started_at, ended_at,
                                   last_seen_at)
    VALUES (old.id, old.release, old.host, old.pid, old.state, old.started_at, old.ended_at,
            awa.last_seen(old.state, old.heartbeat_at, old.silent_since, old.ended_at))
    ON CONFLICT DO NOTHING;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER keep_past AFTER DELETE ON awa.runtimes
    FOR EACH ROW WHEN (old.ended_at IS NOT NULL AND 'worker' = ANY (old.roles))
    EXECUTE FUNCTION awa.keep_past_runtime();

-- Returns the release of a runtime, or null.
-- index: runtimes and past_runtimes primary keys
CREATE OR REPLACE FUNCTION awa.release_of(p_runtime uuid) RETURNS text
LANGUAGE sql STABLE STRICT
    RETURN (SELECT t.release FROM awa.known_runtimes t WHERE t.id = p_runtime LIMIT 1);

-- Returns the runtime that an element of a job's errors names. The response to a callback can put
-- any text there.
CREATE OR REPLACE FUNCTION awa.error_runtime(p_error jsonb) RETURNS uuid
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN translate(p_error ->> 'runtime_id', '123456789abcdef', '000000000000000')
                     = '00000000-0000-0000-0000-000000000000'
                THEN (p_error ->> 'runtime_id')::uuid END;

-- Returns one row with the runtime of a job's last attempt. It is null if the job has had no
-- attempt, or if only earlier attempts are still recorded.
-- index: finished_jobs primary key; the indexes of awa.job_claims
-- bound: the places of one job
-- params: columns of awa.jobs
-- It returns a table, so that the planner inlines it. A call for each job would take far longer.
CREATE OR REPLACE FUNCTION awa.last_attempt(
    p_id bigint, p_state text, p_attempt int, p_errors jsonb)
RETURNS TABLE (runtime_id uuid)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT CASE WHEN p_attempt > 0 OR p_errors <> '[]' THEN coalesce(
        CASE WHEN p_state = 'failed' THEN awa.error_runtime(p_errors -> -1) END,
        (SELECT f.runtime_id FROM awa.finished_jobs f WHERE f.job_id = p_id),
        (SELECT c.runtime_id FROM awa.job_claims c WHERE c.job_id = p_id AND c.attempt >= p_attempt
          ORDER BY c.lane_seq DESC LIMIT 1),
        awa.error_runtime(jsonb_path_query_array(
            p_errors, '$[*] ? (exists(@.runtime_id) && @.attempt >= $attempt)',
            jsonb_build_object('attempt', p_attempt)) -> -1)) END AS runtime_id;
END;

-- As awa.last_attempt, for a few jobs. Keeps no lock, because responses to callbacks call it.
CREATE OR REPLACE FUNCTION awa.last_runtime(
    p_id bigint, p_state text, p_attempt int, p_errors jsonb)
RETURNS uuid
LANGUAGE plpgsql STABLE COST 1000
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    runtime uuid;
BEGIN
    PERFORM awa.begin_ring_read();
    runtime := (SELECT a.runtime_id FROM awa.last_attempt(p_id, p_state, p_attempt, p_errors) a);
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN runtime;
END $$;

-- Returns the ids of the completed jobs whose last attempt ran in a release. For a statement that
-- reads all jobs, this is much faster than a look-up for each.
-- bound: the bound of awa.lane_jobs_completed_by, and the completed jobs in finished_jobs
CREATE OR REPLACE FUNCTION awa.completed_in_release(p_release text) RETURNS int8multirange
LANGUAGE sql STABLE AS $$
    WITH own AS MATERIALIZED (SELECT t.id FROM awa.known_runtimes t WHERE t.release = p_release)
    SELECT awa.lane_jobs_completed_by(ARRAY(SELECT id FROM own))
           + coalesce(range_agg(int8range(f.job_id, f.job_id + 1)), '{}')
      FROM awa.finished_jobs f
     WHERE f.state = 'completed' AND (coalesce(f.runtime_id, (
           SELECT a.runtime_id FROM awa.last_attempt(f.job_id, f.state, f.attempt, f.errors) a))
           IN (SELECT id FROM own)) IS TRUE;
$$;

-- Records that a worker of a release starts, and adds an event if that is a deploy: the release is
-- new, or it has no worker and another one has been deployed to its queues since. So a restart
-- isn't a deploy, and a rollback is.
-- bound: the releases and runtimes
CREATE OR REPLACE FUNCTION awa.note_release(p_release text, p_queues text[], p_runtime uuid)
RETURNS void
LANGUAGE plpgsql VOLATILE STRICT AS $$
DECLARE
    own awa.releases;
    previous awa.releases;
BEGIN
    -- The lock on the row makes workers that start together add one event.
    INSERT INTO awa.releases AS r (release, queues) VALUES (p_release, p_queues)
    ON CONFLICT (release) DO UPDATE
       SET queues = ARRAY(SELECT unnest(r.queues) UNION SELECT unnest(p_queues) ORDER BY 1)
    RETURNING * INTO own;
    SELECT * INTO previous FROM awa.releases r
     WHERE r.release <> p_release AND r.queues && p_queues AND r.deployed_at IS NOT NULL
     ORDER BY r.deployed_at DESC LIMIT 1;
    IF own.deployed_at IS NULL OR previous.deployed_at > own.deployed_at AND NOT EXISTS (
           SELECT FROM awa.runtimes t
            WHERE t.release = p_release AND t.state = 'alive' AND 'worker' = ANY (t.roles)
              AND t.id <> p_runtime) THEN
        UPDATE awa.releases r SET deployed_at = clock_timestamp() WHERE r.release = p_release;
        -- It has the time of the worker's first heartbeat, so that it precedes the worker's loss.
        PERFORM awa.add_event(
            'release.deployed', p_release, NULL,
            jsonb_strip_nulls(jsonb_build_object('previous', previous.release)), 'awa', NULL,
            p_at => (SELECT t.heartbeat_at FROM awa.runtimes t WHERE t.id = p_runtime));
    END IF;
END $$;

CREATE OR REPLACE FUNCTION awa.add_release_event() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF old.paused_at IS NULL AND new.paused_at IS NOT NULL THEN
        PERFORM awa.add_event('release.paused', new.release, NULL, NULL, new.paused_by,
                              new.paused_reason);
    ELSIF old.paused_at IS NOT NULL AND new.paused_at IS NULL THEN
        PERFORM awa.add_event('release.resumed', old.release, NULL, NULL, NULL, NULL);
        PERFORM awa.notify_if_idle(q) FROM unnest(old.queues) q;
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER timeline AFTER INSERT OR DELETE OR UPDATE OF paused_at ON awa.releases
    FOR EACH ROW EXECUTE FUNCTION awa.add_release_event();
