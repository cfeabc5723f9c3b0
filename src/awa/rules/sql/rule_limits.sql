-- Rules with the action `limit`. A claim starts matching jobs while the limit has room, and holds
-- the others. Claims also put held jobs back into their lanes when there is room. Only the first
-- step enforces the limit, so a job that was let through too early is simply held again.
--
-- Each row of awa.rule_starts has a running total. So the starts of a period are the difference
-- between two rows, however many jobs have started. quotas.sql has the limits with a `cost`.

-- Returns the spec of a rule, with this database's share of the limits that a fleet divides.
CREATE OR REPLACE FUNCTION awa.own_spec(p_spec jsonb, p_divided_by int) RETURNS jsonb
LANGUAGE sql STABLE
    RETURN CASE WHEN p_divided_by IS NULL THEN p_spec ELSE p_spec || jsonb_strip_nulls(
        jsonb_build_object(
            'max_running', awa.own_share((p_spec ->> 'max_running')::bigint, p_divided_by),
            'rate_limit', awa.own_share((p_spec ->> 'rate_limit')::bigint, p_divided_by))) END;

-- Returns the running total of a rule's starts at a time.
-- Starts in the future are from before the clock was set back, and count as old.
CREATE OR REPLACE FUNCTION awa.starts_so_far(p_rule uuid, p_at timestamptz) RETURNS bigint
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN coalesce((SELECT starts.total FROM awa.rule_starts starts
                      WHERE starts.rule_id = p_rule AND starts.at <= p_at
                      ORDER BY starts.at DESC, starts.total DESC LIMIT 1), 0);
END $$;

-- As awa.starts_so_far, for the jobs of one value and their cost. It is inlined. The range
-- condition and the order force rule_starts_by_value.
CREATE OR REPLACE FUNCTION awa.value_starts_so_far(p_rule uuid, p_key bigint, p_at timestamptz)
RETURNS TABLE (jobs bigint, cost numeric)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT coalesce(latest.value_total, latest.total, 0),
           coalesce(latest.cost_total, latest.value_total, latest.total, 0)
      FROM (SELECT) single_row LEFT JOIN (
           SELECT starts.total, starts.value_total, starts.cost_total FROM awa.rule_starts starts
            WHERE starts.rule_id = p_rule AND starts.value_key BETWEEN p_key AND p_key
              AND starts.at <= p_at
            ORDER BY starts.value_key DESC, starts.at DESC, starts.total DESC LIMIT 1) latest
        ON true;
END;

-- Returns how many jobs of a value have started in the last period of a rate, their cost, and when
-- the first of them leaves the period. Returns no row if none has started. It is inlined.
-- index: rule_starts_by_value
-- bound: two probes
-- The period counts from the start of the claim, so that the limit also holds for the jobs'
-- `attempted_at`.
CREATE OR REPLACE FUNCTION awa.used_in_period(p_rule uuid, p_period interval, p_key bigint,
                                              p_now timestamptz)
RETURNS TABLE (jobs bigint, cost numeric, falls_at timestamptz)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT so_far.jobs - coalesce(oldest.value_total, oldest.total) + oldest.jobs,
           so_far.cost - coalesce(oldest.cost_total, oldest.value_total, oldest.total)
               + coalesce(oldest.cost, oldest.jobs),
           oldest.at + p_period
      FROM (SELECT starts.at, starts.jobs, starts.total, starts.value_total, starts.cost,
                   starts.cost_total
              FROM awa.rule_starts starts
             WHERE starts.rule_id = p_rule AND starts.value_key BETWEEN p_key AND p_key
               AND starts.at > statement_timestamp() - p_period AND starts.at <= p_now
             ORDER BY starts.value_key, starts.at LIMIT 1) oldest,
           awa.value_starts_so_far(p_rule, p_key, p_now) so_far;
END;

-- Returns the period of a limit's rate, or null if it has no rate.
CREATE OR REPLACE FUNCTION awa.rate_period(p_spec jsonb) RETURNS interval
LANGUAGE sql IMMUTABLE RETURN make_interval(secs => (p_spec ->> 'rate_period_seconds')::float8);

-- Returns how many more jobs of each value may start under a limit. The caller locks the rule if it
-- starts them. A rate with a `cost` is left to awa.within_quota.
-- index: rule_attempts primary key, rule_starts_by_value, the indexes of awa.own_positions
-- bound: the rule's running jobs, and two probes for each value
-- params: the rule, its spec, distinct keys (null: the limit has no `per`)
-- returns: opens_at, if the rate is used up: the earliest time at which it has room again
CREATE OR REPLACE FUNCTION awa.rooms_in_limit(p_rule uuid, p_spec jsonb, p_keys bigint[])
RETURNS TABLE (value_key bigint, room bigint, opens_at timestamptz)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    unlimited constant bigint := 2147483647;
    running_max constant bigint := p_spec ->> 'max_running';
    rate constant bigint := CASE WHEN NOT p_spec ? 'cost' THEN p_spec ->> 'rate_limit' END;
    period constant interval := awa.rate_period(p_spec);
    running constant jsonb
        := CASE WHEN running_max IS NOT NULL THEN awa.running_by_value(p_rule) END;
    now_ constant timestamptz := clock_timestamp();
BEGIN
    -- A limit that the spec lacks gives null, which `least` ignores.
    RETURN QUERY
    SELECT given.key,
           greatest(0, least(unlimited, rate - coalesce(used.jobs, 0),
                             running_max - coalesce((running ->> lookup.key::text)::bigint, 0))),
           CASE WHEN used.jobs >= rate THEN used.falls_at END
      FROM unnest(p_keys) given(key)
     CROSS JOIN LATERAL (SELECT coalesce(given.key, 0)) lookup(key)
      LEFT JOIN LATERAL (SELECT * FROM awa.used_in_period(p_rule, period, lookup.key, now_)
                          WHERE rate IS NOT NULL OFFSET 0) used ON true;
END $$;

-- Returns the positions of the open attempts that count towards a rule's max_running.
CREATE OR REPLACE FUNCTION awa.running_under(p_rule uuid) RETURNS int8multirange
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN (SELECT coalesce(range_agg(owned.own), '{}')
              FROM (SELECT array_agg(attempt.lane_id) AS lanes, array_agg(attempt.claim_no) AS nos,
                           array_agg(attempt.lane_seq) AS seqs
                      FROM awa.rule_attempts attempt WHERE attempt.rule_id = p_rule
                    HAVING count(*) > 0) counted,
                   awa.own_positions(NULL, counted.lanes, counted.nos, counted.seqs) owned);
END $$;

-- Returns an object with the number of a rule's open attempts for each key, and deletes the rows of
-- those that have ended.
-- bound: the rule's running jobs, and those that have ended since the last call
CREATE OR REPLACE FUNCTION awa.running_by_value(p_rule uuid) RETURNS jsonb
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    -- Read first, so that the attempts of a concurrent claim aren't mistaken for ended attempts.
    known constant int8multirange := (
        SELECT range_agg(int8range(attempt.lane_seq, attempt.lane_seq + 1))
          FROM awa.rule_attempts attempt WHERE attempt.rule_id = p_rule);
    open constant int8multirange := awa.running_under(p_rule);
BEGIN
    PERFORM awa.pause_point('rules.after_running');
    IF NOT known <@ open THEN
        DELETE FROM awa.rule_attempts attempt
         WHERE attempt.ctid = ANY (ARRAY(SELECT ended.ctid FROM awa.rule_attempts ended
                                          WHERE ended.rule_id = p_rule AND known @> ended.lane_seq
                                            AND NOT open @> ended.lane_seq FOR UPDATE SKIP LOCKED));
    END IF;
    RETURN (SELECT coalesce(jsonb_object_agg(by_value.value_key, by_value.jobs), '{}')
              FROM (SELECT attempt.value_key, count(*) AS jobs FROM awa.rule_attempts attempt
                     WHERE attempt.rule_id = p_rule AND open @> attempt.lane_seq
                     GROUP BY 1) by_value);
END $$;

-- Returns which of the jobs that match a limit are not to be held. For a claim, these are the jobs
-- that there is room for, and the rule stays locked. A sweep leaves the jobs that were let through,
-- and with `per` also the values that have no held job.
-- index: rule_jobs primary key, the indexes of awa.is_holding and awa.rooms_in_limit
-- bound: the given jobs
-- params: as awa.apply_rules, with the matching jobs in order, their positions, keys and values
-- A new job doesn't pass jobs of its queue and value that the rule holds. A claim never waits for
-- the rule's lock: it holds the jobs, and a later claim lets them through.
CREATE OR REPLACE FUNCTION awa.exempt_from_limit(
    p_rule uuid, p_lane int, p_ids bigint[], p_seqs bigint[], p_keys bigint[], p_values text[],
    p_claim_no bigint)
RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    queue constant text := (SELECT lane.queue FROM awa.lanes lane WHERE lane.lane_id = p_lane);
    spec jsonb := (SELECT rule.spec FROM awa.rules rule WHERE rule.id = p_rule);
    keys bigint[];
    blocked bigint[];
    ids bigint[] := p_ids;
    rooms jsonb;
    admitted bigint[];
BEGIN
    IF p_claim_no IS NULL AND awa.observes(spec) THEN RETURN p_ids; END IF;
    SELECT array_agg(job.key), array_agg(coalesce(job.key, 0)) FILTER (
               WHERE job.key IS NULL AND p_claim_no IS NULL
               OR awa.is_holding(p_rule, job.key, queue))
      INTO keys, blocked FROM (SELECT DISTINCT unnest(p_keys)) job(key);
    IF blocked IS NOT NULL THEN
        SELECT coalesce(array_agg(job.id), '{}'), array_agg(job.seq), array_agg(job.key),
               array_agg(job.value)
          INTO ids, p_seqs, p_keys, p_values
          FROM unnest(p_ids, p_seqs, p_keys, p_values) job(id, seq, key, value)
         WHERE coalesce(job.key, 0) <> ALL (blocked)
            OR (SELECT ruled.outcome FROM awa.rule_jobs ruled
                 WHERE ruled.rule_id = p_rule AND ruled.job_id = job.id) = 'let_through';
    END IF;
    IF p_claim_no IS NOT NULL AND ids <> '{}' THEN
        PERFORM FROM awa.rules rule WHERE rule.id = p_rule FOR NO KEY UPDATE SKIP LOCKED;
        IF NOT FOUND THEN RETURN CASE WHEN awa.observes(spec) THEN p_ids ELSE '{}' END; END IF;
        PERFORM awa.pause_point('rules.after_limit_lock');
        -- New statements, so that they count the claims of earlier holders of the lock.
        spec := (SELECT awa.own_spec(rule.spec, rule.divided_by) FROM awa.rules rule
                  WHERE rule.id = p_rule);
        rooms := (SELECT jsonb_object_agg(coalesce(capacity.value_key, 0), capacity.room)
                    FROM awa.rooms_in_limit(p_rule, spec, keys) capacity);
        admitted := ARRAY(SELECT ranked.id FROM (
                              SELECT job.id, coalesce(job.key, 0) AS key,
                                     row_number() OVER (PARTITION BY job.key ORDER BY job.no)
                                         AS place
                                FROM unnest(ids, p_keys) WITH ORDINALITY job(id, key, no)) ranked
                           WHERE ranked.place <= (rooms ->> ranked.key::text)::bigint);
        IF spec ? 'cost' THEN
            admitted := ARRAY(
                SELECT unnest(awa.within_quota(
                           p_rule, spec, coalesce(job.key, 0), array_agg(job.id ORDER BY job.no),
                           array_agg(awa.cost_at(spec ->> 'cost', p_lane, job.seq)
                                     ORDER BY job.no)))
                  FROM unnest(ids, p_seqs, p_keys) WITH ORDINALITY job(id, seq, key, no)
                 WHERE job.id = ANY (admitted) GROUP BY job.key);
        END IF;
        IF awa.observes(spec) THEN
            PERFORM awa.note_excess(p_rule, array_agg(job.key), array_agg(job.value))
               FROM unnest(ids, p_keys, p_values) job(id, key, value)
              WHERE job.id <> ALL (admitted);
        END IF;
        ids := admitted;
    END IF;
    RETURN CASE WHEN awa.observes(spec) THEN p_ids ELSE ids END;
END $$;

-- Records the values whose jobs exceed a limit that only observes. The caller has locked the rule.
-- params: the rule; the key and the value of each job that the limit would hold
CREATE OR REPLACE FUNCTION awa.note_excess(p_rule uuid, p_keys bigint[], p_values text[])
RETURNS void
LANGUAGE sql VOLATILE AS $$
    INSERT INTO awa.rule_values AS tracked (rule_id, value_key, value, state, due_at)
    SELECT p_rule, coalesce(given.key, 0), left(min(given.value), 200), 'limited',
           clock_timestamp() + interval '1 minute'
      FROM unnest(p_keys, p_values) given(key, value)
     GROUP BY given.key
    ON CONFLICT (rule_id, value_key) DO UPDATE SET due_at = excluded.due_at
     WHERE tracked.due_at < excluded.due_at - interval '10 seconds';
$$;

-- Returns whether a rule needs to know its running jobs.
CREATE OR REPLACE FUNCTION awa.counts_running(p_action text, p_spec jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE RETURN p_action = 'fair' OR p_spec ? 'max_running';

-- Counts the positions that a claim takes towards a rule that has admitted them.
CREATE OR REPLACE FUNCTION awa.count_starts(p_rule uuid, p_lane int, p_seqs bigint[],
                                            p_keys bigint[], p_claim_no bigint) RETURNS void
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    rule constant awa.rules := (SELECT stored FROM awa.rules stored WHERE stored.id = p_rule);
    now_ constant timestamptz := clock_timestamp();
    before bigint;
BEGIN
    IF awa.counts_running(rule.action, rule.spec) THEN
        INSERT INTO awa.rule_attempts (rule_id, lane_seq, claim_no, lane_id, value_key)
        SELECT p_rule, given.seq, p_claim_no, p_lane, given.key
          FROM unnest(p_seqs, p_keys) given(seq, key);
    END IF;
    IF rule.spec ? 'rate_limit' THEN
        before := awa.starts_so_far(p_rule, now_);
        INSERT INTO awa.rule_starts
               (rule_id, at, value_key, jobs, total, value_total, cost, cost_total)
        SELECT p_rule, now_, by_value.key, by_value.jobs,
               before + sum(by_value.jobs) OVER (ORDER BY by_value.key),
               so_far.jobs + by_value.jobs, coalesce(by_value.cost, by_value.jobs),
               so_far.cost + coalesce(by_value.cost, by_value.jobs)
          FROM (SELECT given.key, count(*) - awa.count_expired(
                           p_lane, range_agg(int8range(given.seq, given.seq + 1)),
                           statement_timestamp()),
                       sum(awa.cost_at(rule.spec ->> 'cost', p_lane, given.seq))
                  FROM unnest(p_seqs, p_keys) given(seq, key) GROUP BY given.key)
               by_value(key, jobs, cost),
               awa.value_starts_so_far(p_rule, by_value.key, now_) so_far
         WHERE by_value.jobs > 0 ON CONFLICT DO NOTHING;
    END IF;
    IF rule.spec ? 'cost' AND NOT awa.observes(rule.spec) THEN
        DELETE FROM awa.rule_reservations reserved
         WHERE reserved.rule_id = p_rule AND reserved.value_key = ANY (p_keys)
           AND reserved.job_id = ANY (ARRAY(
                   SELECT (SELECT entry.job_id FROM awa.ready_entries entry
                            WHERE entry.lane_id = p_lane AND entry.lane_seq = seq LIMIT 1)
                     FROM unnest(p_seqs) seq));
    END IF;
END $$;

-- Returns the active limits that hold jobs of a queue.
-- index: deferred_jobs_held
CREATE OR REPLACE FUNCTION awa.limits_holding(p_queue text) RETURNS TABLE (id uuid, spec jsonb)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT rule.id, awa.own_spec(rule.spec, rule.divided_by) FROM awa.active_rules rule
     WHERE CASE rule.action WHEN 'limit' THEN awa.is_holding(rule.id, NULL, p_queue) END;
END $$;

-- Puts jobs of a queue that limits hold back into lanes, as far as there is room. Returns the
-- seconds until another claim is worthwhile, or null if no limit holds a job of this queue.
-- moves: available (held) -> available
-- index: the indexes of awa.held_keys, awa.rooms_in_limit, awa.awaiting_quota and awa.admit_jobs
-- bound: p_limit jobs and 250 values for each limit, and the held jobs of other kinds before them
-- params: the queue, the limit and the kinds of a claim (null: all)
-- With `per`, they go to the turn lane. At the end of a long backlog, each value would get no more
-- than its limit for each pass through that backlog. So they do with a `cost`, because the quota
-- that a job has reserved stays unused until the job is claimed.
CREATE OR REPLACE FUNCTION awa.let_through(p_queue text, p_limit int, p_kinds text[]) RETURNS float8
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    values_max constant int := 250;
    sample_interval constant interval := '0.25 seconds';
    again_s float8;
    rule record;
    keys bigint[];
    waiting record;
    value record;
    opens_at timestamptz;
    ids bigint[];
    locked bigint[];
BEGIN
    FOR rule IN SELECT * FROM awa.limits_holding(p_queue) LOOP
        CONTINUE WHEN p_kinds IS NOT NULL AND NOT awa.is_holding_kinds(rule.id, p_queue, p_kinds);
        keys := CASE WHEN rule.spec ? 'per' THEN awa.held_keys(rule.id, values_max)
                     ELSE '{NULL}' END;
        waiting := awa.awaiting_quota(rule.id, rule.spec, keys, p_queue, p_kinds);
        opens_at := waiting.opens_at;
        IF cardinality(keys) = values_max THEN  -- values beyond the sample may have room
            opens_at := least(opens_at, statement_timestamp() + sample_interval);
        END IF;
        ids := '{}';
        FOR value IN SELECT * FROM awa.rooms_in_limit(rule.id, rule.spec, ARRAY(
                         SELECT key FROM unnest(keys) key
                          WHERE coalesce(key, 0) NOT IN (SELECT unnest(waiting.keys)))) LOOP
            opens_at := least(opens_at, value.opens_at);
            CONTINUE WHEN value.room = 0;
            CONTINUE WHEN NOT awa.is_holding(rule.id, value.value_key, p_queue);
            opens_at := now();  -- in case other sessions have locked the rule or the jobs
            -- Without the lock, the next claim couldn't start them either.
            PERFORM FROM awa.rules stored WHERE stored.id = rule.id FOR NO KEY UPDATE SKIP LOCKED;
            EXIT WHEN NOT FOUND;
            locked := awa.lock_held(rule.id, value.value_key, p_queue,
                                    least(value.room, p_limit - cardinality(ids)), p_kinds);
            IF rule.spec ? 'cost' THEN
                locked := awa.reserve_quota(rule.id, rule.spec, coalesce(value.value_key, 0),
                                            p_queue, p_kinds, locked);
            END IF;
            ids := ids || locked;
            EXIT WHEN cardinality(ids) >= p_limit;
        END LOOP;
        IF ids = '{}' THEN
            again_s := least(again_s, awa.limit_wait_s(rule.id, rule.spec, p_queue,
                                                       cardinality(keys), opens_at));
        ELSE
            PERFORM awa.admit_jobs(rule.id, ids, rule.spec ?| '{per,cost}');
            again_s := 0;
        END IF;
    END LOOP;
    RETURN again_s;
END $$;

-- Returns the seconds for which a worker sleeps when a limit has no room for the jobs of its queue.
-- index: rule_attempts and lanes primary keys
-- bound: the rule's running jobs
-- params: the rule, its spec, the queue; the number of waiting values; when a rate has room (null:
--         none is used up)
-- A changed rule wakes a worker, and so does the end of its own job. Rarer events don't, such as
-- the cancellation of a job with a reservation. The checks for them become less frequent as they
-- have more values to read, but they renew the reservations in time.
CREATE OR REPLACE FUNCTION awa.limit_wait_s(p_rule uuid, p_spec jsonb, p_queue text, p_values int,
                                            p_opens_at timestamptz) RETURNS float8
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    poll_s constant float8 := 0.1;
    rate_check_min_s constant float8 := 1;
    check_max_s constant float8 := 5;
    check_s float8 := least(0.05 * p_values, check_max_s);
BEGIN
    IF NOT p_spec ? 'max_running' THEN
        check_s := greatest(check_s, rate_check_min_s);
    ELSIF EXISTS (SELECT FROM awa.rule_attempts attempt JOIN awa.lanes lane USING (lane_id)
                   WHERE attempt.rule_id = p_rule AND lane.queue <> p_queue) THEN
        RETURN poll_s;  -- the end of that job won't wake this queue
    END IF;
    RETURN greatest(poll_s, least(check_s, extract(epoch FROM p_opens_at - statement_timestamp())));
END $$;

-- Returns those of the queues in which a claim could release jobs of these kinds: a fair rule holds
-- some, or a limit does and has room. One call replaces a claim in each of the queues. A quota
-- always counts as room, because claims renew its reservations.
-- index: the indexes of awa.is_holding_kinds, awa.held_keys and awa.rooms_in_limit;
--        deferred_jobs_held_by_value
-- bound: for each rule, the queues; 1,000 values of each limit, and the queues of those with room
CREATE OR REPLACE FUNCTION awa.queues_with_room(p_queues text[], p_kinds text[]) RETURNS SETOF text
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    values_max constant int := 1000;
    rule record;
    queues text[];
BEGIN
    FOR rule IN SELECT active.id, active.action,
                       awa.own_spec(active.spec, active.divided_by) AS spec
                  FROM awa.active_rules active
                 WHERE active.action IN ('limit', 'fair') AND p_queues <> '{}' LOOP
        IF rule.action = 'fair' OR (rule.spec ? 'cost' AND NOT rule.spec ? 'max_running') THEN
            queues := p_queues;
        ELSIF rule.spec ? 'per' THEN
            queues := ARRAY(
                WITH RECURSIVE holding(value_key, queue) AS (
                    SELECT capacity.value_key, '' FROM awa.rooms_in_limit(
                               rule.id, rule.spec, awa.held_keys(rule.id, values_max)) capacity
                     WHERE capacity.room > 0
                    UNION ALL
                    -- Skip to the value's next queue in the index.
                    SELECT holding.value_key, held.queue FROM holding CROSS JOIN LATERAL (
                        SELECT held.queue FROM awa.held_by_value held
                         WHERE held.rule_id = rule.id AND held.value_key = holding.value_key
                           AND held.queue > holding.queue
                         ORDER BY held.queue, held.priority, held.run_at, held.job_id LIMIT 1) held
                )
                SELECT holding.queue FROM holding INTERSECT SELECT unnest(p_queues));
        ELSE
            queues := (SELECT p_queues FROM awa.rooms_in_limit(rule.id, rule.spec, '{NULL}') capacity
                        WHERE capacity.room > 0);
        END IF;
        RETURN QUERY SELECT queue FROM unnest(queues) queue
                      WHERE awa.is_holding_kinds(rule.id, queue, p_kinds);
    END LOOP;
END $$;
