-- Rules with the action `limit`. A claim starts matching jobs while the limit has room, and holds
-- the others. Claims also put held jobs back into their lanes when there is room. Only the first
-- step enforces the limit, so a job that was let through too early is simply held again.

-- Returns how many more jobs may start under a limit. The caller locks the rule if it starts them.
-- index: rule_attempts and rule_starts primary keys, those of awa.own_positions
-- bound: the rule's running jobs
-- Starts in the future are from before the clock was set back, and count as old.
CREATE OR REPLACE FUNCTION awa.room_in_limit(p_rule uuid, p_spec jsonb) RETURNS bigint
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    since timestamptz;
    room bigint;
BEGIN
    IF p_spec ? 'rate_limit' THEN
        since := now_ - make_interval(secs => (p_spec ->> 'rate_period_seconds')::float8);
        room := (p_spec ->> 'rate_limit')::bigint - coalesce(
            awa.starts_so_far(p_rule, now_) - (SELECT s.total - s.jobs FROM awa.rule_starts s
                                                WHERE s.rule_id = p_rule AND s.at > since
                                                  AND s.at <= now_ ORDER BY s.at LIMIT 1), 0);
    END IF;
    IF p_spec ? 'max_running' AND (room > 0) IS NOT FALSE THEN
        room := least(room, (p_spec ->> 'max_running')::bigint
                            - awa.positions_in(awa.running_under(p_rule)));
    END IF;
    RETURN greatest(room, 0);
END $$;

CREATE OR REPLACE FUNCTION awa.starts_so_far(p_rule uuid, p_at timestamptz) RETURNS bigint
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN coalesce((SELECT s.total FROM awa.rule_starts s WHERE s.rule_id = p_rule AND s.at <= p_at
                      ORDER BY s.at DESC, s.total DESC LIMIT 1), 0);
END $$;

-- Returns the positions of the open attempts that count towards a rule's max_running.
CREATE OR REPLACE FUNCTION awa.running_under(p_rule uuid) RETURNS int8multirange
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN (SELECT coalesce(range_agg(o.own), '{}')
              FROM (SELECT array_agg(a.lane_id) AS lanes, array_agg(a.claim_no) AS nos,
                           array_agg(a.lane_seq) AS seqs
                      FROM awa.rule_attempts a WHERE a.rule_id = p_rule HAVING count(*) > 0) k,
                   awa.own_positions(NULL, k.lanes, k.nos, k.seqs) o);
END $$;

-- Returns which of the jobs that match a limit are not to be held. For a claim, these are the jobs
-- that there is room for, and the rule stays locked. A sweep leaves the jobs that were let through,
-- and those that wait for their concurrency key.
-- index: rule_jobs primary key, deferred_jobs_held, those of awa.room_in_limit
-- bound: the given jobs
-- params: as awa.apply_rules, with the matching jobs in order
-- A new job doesn't pass jobs of its queue that the rule holds. A claim never waits for the rule's
-- lock: it holds the jobs, and a later claim lets them through.
CREATE OR REPLACE FUNCTION awa.exempt_from_limit(p_rule uuid, p_lane int, p_ids bigint[],
                                                 p_claim_no bigint) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    next_ids bigint[] := p_ids;
    spec jsonb;
BEGIN
    IF p_lane IS NULL THEN RETURN p_ids; END IF;
    IF p_claim_no IS NULL OR (SELECT d.job_id FROM awa.deferred_jobs d
                               WHERE d.held_by = p_rule AND d.queue = (
                                   SELECT l.queue FROM awa.lanes l WHERE l.lane_id = p_lane)
                               ORDER BY d.priority, d.run_at, d.job_id LIMIT 1) IS NOT NULL THEN
        next_ids := ARRAY(SELECT u.id FROM unnest(p_ids) u(id)
                           WHERE (SELECT c.outcome FROM awa.rule_jobs c
                                   WHERE c.rule_id = p_rule AND c.job_id = u.id) = 'let_through');
    END IF;
    IF p_claim_no IS NULL OR next_ids = '{}' THEN RETURN next_ids; END IF;
    SELECT r.spec INTO spec FROM awa.rules r WHERE r.id = p_rule FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN RETURN '{}'; END IF;
    PERFORM awa.pause_point('rules.after_limit_lock');
    -- A new statement, so that it counts the claims of earlier holders of the lock.
    RETURN next_ids[:awa.room_in_limit(p_rule, spec)];
END $$;

-- Counts the positions that a claim takes towards a limit that it has locked.
CREATE OR REPLACE FUNCTION awa.count_starts(p_rule uuid, p_lane int, p_seqs int8multirange,
                                            p_claim_no bigint) RETURNS void
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    spec constant jsonb := (SELECT r.spec FROM awa.rules r WHERE r.id = p_rule);
    jobs bigint;
    open int8multirange;
BEGIN
    IF spec ? 'max_running' THEN
        open := awa.running_under(p_rule);
        DELETE FROM awa.rule_attempts a WHERE a.rule_id = p_rule AND NOT open @> a.lane_seq;
        INSERT INTO awa.rule_attempts (rule_id, lane_seq, claim_no, lane_id)
        SELECT p_rule, generate_series(lower(g), upper(g) - 1), p_claim_no, p_lane
          FROM unnest(p_seqs) g;
    END IF;
    IF spec ? 'rate_limit' THEN
        jobs := awa.positions_in(p_seqs) - awa.count_expired(p_lane, p_seqs, statement_timestamp());
        INSERT INTO awa.rule_starts (rule_id, total, jobs)
        SELECT p_rule, awa.starts_so_far(p_rule, clock_timestamp()) + jobs, jobs WHERE jobs > 0;
    END IF;
END $$;

-- Returns the active limits that hold jobs of a queue.
-- index: deferred_jobs_held
CREATE OR REPLACE FUNCTION awa.limits_holding(p_queue text) RETURNS TABLE (id uuid, spec jsonb)
LANGUAGE sql STABLE AS $$
    SELECT r.id, r.spec FROM awa.active_rules r
     WHERE r.action = 'limit'
       AND (SELECT d.job_id FROM awa.deferred_jobs d WHERE d.held_by = r.id AND d.queue = p_queue
             ORDER BY d.priority, d.run_at, d.job_id LIMIT 1) IS NOT NULL;
$$;

-- Puts jobs of a queue that limits hold back into their lanes, as far as there is room. Returns the
-- seconds until another claim is worthwhile, or null if no limit holds a job of this queue.
-- moves: available (held) -> available
-- index: deferred_jobs_held, those of awa.room_in_limit and awa.release_jobs
-- bound: p_limit jobs for each limit
CREATE OR REPLACE FUNCTION awa.let_through(p_queue text, p_limit int) RETURNS float8
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    poll_s constant float8 := 0.1;
    again_s float8;
    rule record;
    room bigint;
    ids bigint[];
BEGIN
    FOR rule IN SELECT * FROM awa.limits_holding(p_queue) LOOP
        again_s := least(again_s, poll_s);
        room := least(awa.room_in_limit(rule.id, rule.spec), p_limit);
        CONTINUE WHEN room = 0;
        -- Without the lock, the next claim couldn't start them either.
        PERFORM FROM awa.rules r WHERE r.id = rule.id FOR NO KEY UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        ids := ARRAY(SELECT d.job_id FROM awa.deferred_jobs d
                      WHERE d.held_by = rule.id AND d.queue = p_queue
                      ORDER BY d.priority, d.run_at, d.job_id LIMIT room FOR UPDATE SKIP LOCKED);
        CONTINUE WHEN ids = '{}';
        UPDATE awa.rule_jobs c SET outcome = 'let_through'
         WHERE c.ctid = ANY (ARRAY(SELECT (SELECT x.ctid FROM awa.rule_jobs x
                                            WHERE x.rule_id = rule.id AND x.job_id = u.id)
                                     FROM unnest(ids) u(id)));
        PERFORM awa.release_jobs(ids);
        again_s := 0;
    END LOOP;
    RETURN again_s;
END $$;
