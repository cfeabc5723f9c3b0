-- Rules with the action `limit`. A claim starts matching jobs while the limit has room, and holds
-- the others. Claims also put held jobs back into their lanes when there is room. Only the first
-- step enforces the limit, so a job that was let through too early is simply held again.

DROP FUNCTION IF EXISTS awa.room_in_limit;
DROP FUNCTION IF EXISTS awa.exempt_from_limit(uuid, int, bigint[], bigint);
DROP FUNCTION IF EXISTS awa.count_starts(uuid, int, int8multirange, bigint);

-- Returns how many more jobs of each value may start under a limit. The caller locks the rule if it
-- starts them.
-- index: rule_attempts primary key, rule_starts_by_value, the indexes of awa.own_positions
-- bound: the rule's running jobs, and two probes for each value
-- params: the rule, its spec, distinct keys (null: the limit has no `per`)
CREATE OR REPLACE FUNCTION awa.rooms_in_limit(p_rule uuid, p_spec jsonb, p_keys bigint[])
RETURNS TABLE (value_key bigint, room bigint)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    since constant timestamptz
        := now_ - make_interval(secs => (p_spec ->> 'rate_period_seconds')::float8);
    running constant jsonb
        := CASE WHEN p_spec ? 'max_running' THEN awa.running_by_value(p_rule) END;
BEGIN
    RETURN QUERY
    SELECT u.key, greatest(0, least(
               (p_spec ->> 'max_running')::bigint - coalesce((running ->> k.key::text)::bigint, 0),
               CASE WHEN since IS NOT NULL THEN (p_spec ->> 'rate_limit')::bigint - coalesce(
                   awa.value_starts_so_far(p_rule, k.key, now_) - (
                       SELECT coalesce(s.value_total, s.total) - s.jobs FROM awa.rule_starts s
                        WHERE s.rule_id = p_rule AND s.value_key BETWEEN k.key AND k.key
                          AND s.at > since AND s.at <= now_ ORDER BY s.value_key, s.at LIMIT 1),
                   0) END))
      FROM unnest(p_keys) u(key), coalesce(u.key, 0) k(key);
END $$;

-- Starts in the future are from before the clock was set back, and count as old.
CREATE OR REPLACE FUNCTION awa.starts_so_far(p_rule uuid, p_at timestamptz) RETURNS bigint
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN coalesce((SELECT s.total FROM awa.rule_starts s WHERE s.rule_id = p_rule AND s.at <= p_at
                      ORDER BY s.at DESC, s.total DESC LIMIT 1), 0);
END $$;

-- As awa.starts_so_far, for one value. The range condition and the order force
-- rule_starts_by_value.
CREATE OR REPLACE FUNCTION awa.value_starts_so_far(p_rule uuid, p_key bigint, p_at timestamptz)
RETURNS bigint
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN coalesce((SELECT coalesce(s.value_total, s.total) FROM awa.rule_starts s
                      WHERE s.rule_id = p_rule AND s.value_key BETWEEN p_key AND p_key
                        AND s.at <= p_at
                      ORDER BY s.value_key DESC, s.at DESC, s.total DESC LIMIT 1), 0);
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

-- Returns an object with the number of a rule's open attempts for each key, and deletes the rows of
-- those that have ended.
-- bound: the rule's running jobs, and those that have ended since the last call
CREATE OR REPLACE FUNCTION awa.running_by_value(p_rule uuid) RETURNS jsonb
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    -- Read first, so that the attempts of a concurrent claim aren't mistaken for ended attempts.
    known constant int8multirange := (SELECT range_agg(int8range(a.lane_seq, a.lane_seq + 1))
                                        FROM awa.rule_attempts a WHERE a.rule_id = p_rule);
    open constant int8multirange := awa.running_under(p_rule);
BEGIN
    PERFORM awa.pause_point('rules.after_running');
    IF NOT known <@ open THEN
        DELETE FROM awa.rule_attempts a
         WHERE a.ctid = ANY (ARRAY(SELECT x.ctid FROM awa.rule_attempts x
                                    WHERE x.rule_id = p_rule AND known @> x.lane_seq
                                      AND NOT open @> x.lane_seq FOR UPDATE SKIP LOCKED));
    END IF;
    RETURN (SELECT coalesce(jsonb_object_agg(k.value_key, k.jobs), '{}')
              FROM (SELECT a.value_key, count(*) AS jobs FROM awa.rule_attempts a
                     WHERE a.rule_id = p_rule AND open @> a.lane_seq GROUP BY 1) k);
END $$;

-- Returns which of the jobs that match a limit are not to be held. For a claim, these are the jobs
-- that there is room for, and the rule stays locked. A sweep leaves the jobs that were let through,
-- and with `per` also the values that have no held job.
-- index: rule_jobs primary key, the indexes of awa.is_holding and awa.rooms_in_limit
-- bound: the given jobs
-- params: as awa.apply_rules, with the matching jobs in order, their keys and their values
-- A new job doesn't pass jobs of its queue and value that the rule holds. A claim never waits for
-- the rule's lock: it holds the jobs, and a later claim lets them through.
CREATE OR REPLACE FUNCTION awa.exempt_from_limit(
    p_rule uuid, p_lane int, p_ids bigint[], p_keys bigint[], p_values text[], p_claim_no bigint)
RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    queue constant text := (SELECT l.queue FROM awa.lanes l WHERE l.lane_id = p_lane);
    spec jsonb := (SELECT r.spec FROM awa.rules r WHERE r.id = p_rule);
    keys bigint[];
    blocked bigint[];
    ids bigint[] := p_ids;
    rooms jsonb;
BEGIN
    IF p_claim_no IS NULL AND awa.observes(spec) THEN RETURN p_ids; END IF;
    SELECT array_agg(u.key), array_agg(coalesce(u.key, 0)) FILTER (
               WHERE u.key IS NULL AND p_claim_no IS NULL OR awa.is_holding(p_rule, u.key, queue))
      INTO keys, blocked FROM (SELECT DISTINCT unnest(p_keys)) u(key);
    IF blocked IS NOT NULL THEN
        SELECT coalesce(array_agg(u.id), '{}'), array_agg(u.key), array_agg(u.value)
          INTO ids, p_keys, p_values FROM unnest(p_ids, p_keys, p_values) u(id, key, value)
         WHERE coalesce(u.key, 0) <> ALL (blocked)
            OR (SELECT c.outcome FROM awa.rule_jobs c
                 WHERE c.rule_id = p_rule AND c.job_id = u.id) = 'let_through';
    END IF;
    IF p_claim_no IS NOT NULL AND ids <> '{}' THEN
        PERFORM FROM awa.rules r WHERE r.id = p_rule FOR NO KEY UPDATE SKIP LOCKED;
        IF NOT FOUND THEN RETURN CASE WHEN awa.observes(spec) THEN p_ids ELSE '{}' END; END IF;
        PERFORM awa.pause_point('rules.after_limit_lock');
        -- New statements, so that they count the claims of earlier holders of the lock.
        spec := (SELECT r.spec FROM awa.rules r WHERE r.id = p_rule);
        rooms := (SELECT jsonb_object_agg(coalesce(m.value_key, 0), m.room)
                    FROM awa.rooms_in_limit(p_rule, spec, keys) m);
        IF awa.observes(spec) THEN
            PERFORM awa.note_excess(p_rule, p_keys, p_values, rooms);
        ELSE
            ids := ARRAY(SELECT k.id FROM (
                             SELECT u.id, coalesce(u.key, 0) AS key,
                                    row_number() OVER (PARTITION BY u.key ORDER BY u.no) AS place
                               FROM unnest(ids, p_keys) WITH ORDINALITY u(id, key, no)) k
                          WHERE k.place <= (rooms ->> k.key::text)::bigint);
        END IF;
    END IF;
    RETURN CASE WHEN awa.observes(spec) THEN p_ids ELSE ids END;
END $$;

-- Records the values whose jobs exceed a limit that only observes. The caller has locked the rule.
-- params: the rule; the key and the value of each job that starts; the room of each key
CREATE OR REPLACE FUNCTION awa.note_excess(p_rule uuid, p_keys bigint[], p_values text[],
                                           p_rooms jsonb) RETURNS void
LANGUAGE sql VOLATILE AS $$
    INSERT INTO awa.rule_values AS v (rule_id, value_key, value, state, due_at)
    SELECT p_rule, coalesce(u.key, 0), left(min(u.value), 200), 'limited',
           clock_timestamp() + interval '1 minute'
      FROM unnest(p_keys, p_values) u(key, value)
     GROUP BY u.key HAVING count(*) > (p_rooms ->> coalesce(u.key, 0)::text)::bigint
    ON CONFLICT (rule_id, value_key) DO UPDATE SET due_at = excluded.due_at
     WHERE v.due_at < excluded.due_at - interval '10 seconds';
$$;

-- Returns whether a rule needs to know its running jobs.
CREATE OR REPLACE FUNCTION awa.counts_running(p_action text, p_spec jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE RETURN p_action = 'fair' OR p_spec ? 'max_running';

-- Counts the positions that a claim takes towards a rule that has admitted them.
CREATE OR REPLACE FUNCTION awa.count_starts(p_rule uuid, p_lane int, p_seqs bigint[],
                                            p_keys bigint[], p_claim_no bigint) RETURNS void
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    rule constant awa.rules := (SELECT r FROM awa.rules r WHERE r.id = p_rule);
    now_ constant timestamptz := clock_timestamp();
    before bigint;
BEGIN
    IF awa.counts_running(rule.action, rule.spec) THEN
        INSERT INTO awa.rule_attempts (rule_id, lane_seq, claim_no, lane_id, value_key)
        SELECT p_rule, u.seq, p_claim_no, p_lane, u.key FROM unnest(p_seqs, p_keys) u(seq, key);
    END IF;
    IF rule.spec ? 'rate_limit' THEN
        before := awa.starts_so_far(p_rule, now_);
        INSERT INTO awa.rule_starts (rule_id, at, value_key, jobs, total, value_total)
        SELECT p_rule, now_, k.key, k.jobs, before + sum(k.jobs) OVER (ORDER BY k.key),
               awa.value_starts_so_far(p_rule, k.key, now_) + k.jobs
          FROM (SELECT u.key, count(*) - awa.count_expired(
                           p_lane, range_agg(int8range(u.seq, u.seq + 1)), statement_timestamp())
                  FROM unnest(p_seqs, p_keys) u(seq, key) GROUP BY u.key) k(key, jobs)
         WHERE k.jobs > 0 ON CONFLICT DO NOTHING;
    END IF;
END $$;

-- Returns the active limits that hold jobs of a queue.
-- index: deferred_jobs_held
CREATE OR REPLACE FUNCTION awa.limits_holding(p_queue text) RETURNS TABLE (id uuid, spec jsonb)
LANGUAGE sql STABLE AS $$
    SELECT r.id, r.spec FROM awa.active_rules r
     WHERE CASE r.action WHEN 'limit' THEN awa.is_holding(r.id, NULL, p_queue) END;
$$;

-- Puts jobs of a queue that limits hold back into lanes, as far as there is room. Returns the
-- seconds until another claim is worthwhile, or null if no limit holds a job of this queue.
-- moves: available (held) -> available
-- index: the indexes of awa.held_keys, awa.rooms_in_limit and awa.admit_jobs
-- bound: p_limit jobs and 100 values for each limit
-- With `per`, they go to the turn lane. At the end of a long backlog, each value would get no more
-- than its limit for each pass through that backlog.
CREATE OR REPLACE FUNCTION awa.let_through(p_queue text, p_limit int) RETURNS float8
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    poll_s constant float8 := 0.1;
    values_max constant int := 100;
    again_s float8;
    rule record;
    value record;
    ids bigint[];
BEGIN
    FOR rule IN SELECT * FROM awa.limits_holding(p_queue) LOOP
        again_s := least(again_s, poll_s);
        ids := '{}';
        FOR value IN SELECT * FROM awa.rooms_in_limit(rule.id, rule.spec, CASE
                         WHEN rule.spec ? 'per' THEN awa.held_keys(rule.id, values_max)
                         ELSE '{NULL}' END) m WHERE m.room > 0 LOOP
            -- Without the lock, the next claim couldn't start them either.
            PERFORM FROM awa.rules r WHERE r.id = rule.id FOR NO KEY UPDATE SKIP LOCKED;
            EXIT WHEN NOT FOUND;
            ids := ids || awa.lock_held(rule.id, value.value_key, p_queue,
                                        least(value.room, p_limit - cardinality(ids)));
            EXIT WHEN cardinality(ids) >= p_limit;
        END LOOP;
        CONTINUE WHEN ids = '{}';
        PERFORM awa.admit_jobs(rule.id, ids, rule.spec ? 'per');
        again_s := 0;
    END LOOP;
    RETURN again_s;
END $$;
