-- Rules with the action `fair`. The watcher finds the values that flood a queue, and from then on
-- their jobs are held. A claim that has slots left gives them to these values in turn.

-- Returns a sample of the jobs that have waited in a queue for a while: the first and the last of
-- each lane whose first job is older than a second.
-- index: the indexes of awa.waiting_positions
-- bound: 1,000 rows of each lane
CREATE OR REPLACE FUNCTION awa.sample_backlog(p_queues text[])
RETURNS TABLE (queue text, lane_id int, seqs int8multirange)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    page constant int := 500;
    last_page bigint;
BEGIN
    FOR queue, lane_id IN SELECT l.queue, l.lane_id FROM awa.lanes l
                           WHERE (p_queues IS NULL OR l.queue = ANY (p_queues))
                             AND l.copy <> awa.turn_copy() LOOP
        seqs := (awa.waiting_positions(lane_id, 0, page)).seqs;
        last_page := (SELECT r.lane_seq FROM awa.ready_entries r
                       WHERE r.lane_id = sample_backlog.lane_id AND r.lane_seq >= upper(seqs)
                       ORDER BY r.lane_seq DESC OFFSET page - 1 LIMIT 1);
        IF NOT isempty(seqs) THEN
            seqs := seqs + (awa.waiting_positions(lane_id, coalesce(last_page, upper(seqs)),
                                                  page)).seqs;
        END IF;
        IF (SELECT r.ready_at FROM awa.ready_entries r
             WHERE r.lane_id = sample_backlog.lane_id AND r.lane_seq >= lower(seqs)
             ORDER BY r.lane_seq LIMIT 1) < clock_timestamp() - interval '1 second' THEN
            RETURN NEXT;
        END IF;
    END LOOP;
END $$;

-- Returns the values that take more than their share of a queue: at least ten of their jobs wait,
-- and they have over a tenth of the backlog or of the slots, or twenty times the jobs of another
-- value that waits. The last two count only after a while, so that a short burst can pass a flood.
-- index: the indexes of awa.sample_backlog, awa.open_attempts and awa.rule_verdicts
-- bound: the sample, and the running jobs
-- Very short attempts are left out, because workers claim them far ahead.
CREATE OR REPLACE FUNCTION awa.noisy_values(p_rule uuid, p_queues text[])
RETURNS TABLE (value_key bigint, value text)
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = on AS $$
#variable_conflict use_column
DECLARE
    share constant float8 := 0.1;
    waiting_min constant int := 10;
    held_max constant int := 1000;  -- as many as the sample of a lane
BEGIN
    RETURN QUERY
    WITH sample AS MATERIALIZED (
        SELECT * FROM awa.sample_backlog(p_queues)
    ), backlogs AS MATERIALIZED (
        SELECT s.queue, sum(awa.positions_in(s.seqs)) AS jobs,
               (SELECT count(*) FROM (SELECT FROM awa.deferred_jobs d
                                       WHERE d.held_by = p_rule AND d.queue = s.queue
                                       ORDER BY d.priority, d.run_at, d.job_id
                                       LIMIT held_max) k) AS held
          FROM sample s GROUP BY s.queue
    ), waiting AS MATERIALIZED (
        SELECT s.queue, v.value_key, min(v.value) AS value, count(*) AS jobs,
               clock_timestamp() - min(v.run_at) AS waited
          FROM sample s, awa.rule_verdicts(s.lane_id, s.seqs, NULL, ARRAY[p_rule]) v
         WHERE v.verdict GROUP BY 1, 2
    ), open AS MATERIALIZED (
        SELECT l.queue, o.lane_id, count(*) AS jobs,
               range_agg(int8range(o.lane_seq, o.lane_seq + 1)) FILTER (
                   WHERE o.claimed_at < clock_timestamp() - interval '0.1 s') AS seqs
          FROM awa.runtimes t, awa.open_attempts(t.id, t.open_since - interval '1 second') o
          JOIN awa.lanes l ON l.lane_id = o.lane_id
         WHERE t.state = 'alive' AND EXISTS (SELECT FROM waiting w WHERE w.jobs >= waiting_min)
         GROUP BY 1, 2
    ), slow AS MATERIALIZED (
        SELECT o.queue, v.value_key
          FROM open o, awa.rule_verdicts(o.lane_id, o.seqs, NULL, ARRAY[p_rule]) v
         WHERE v.verdict GROUP BY 1, 2
        HAVING count(*) > (SELECT greatest(least(sum(x.jobs) - 1, 1), share * sum(x.jobs))
                             FROM open x WHERE x.queue = o.queue)
    )
    SELECT w.value_key, min(w.value)
      FROM (SELECT x.*, min(x.jobs) FILTER (WHERE x.waited > '1 s') OVER (PARTITION BY x.queue)
                            AS fewest FROM waiting x) w
      JOIN backlogs b USING (queue)
     WHERE w.jobs >= waiting_min
       AND (w.jobs > share * (b.jobs + b.held)
            OR w.waited > '2.5 s' AND (w.jobs >= 20 * w.fewest
                                       OR (w.queue, w.value_key) IN (SELECT * FROM slow)))
     GROUP BY 1;
END $$;

-- Puts a fair rule in force for the noisy values, and returns whether there is a new one. A value
-- is calm again when it has had no backlog for some seconds.
-- bound: the bound of awa.noisy_values; at most 100 values are in force
-- A new value starts with the lowest running time among the other values. Starting at zero would
-- favour it until it had caught up.
CREATE OR REPLACE FUNCTION awa.watch_fairness(p_rule awa.rules) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    values_max constant int := 100;
    backlog_min constant int := 5;
    calm constant interval := '10 seconds';
    now_ constant timestamptz := clock_timestamp();
    noisy record;
BEGIN
    SELECT array_agg(n.value_key) AS keys, array_agg(n.value) AS texts INTO noisy
      FROM awa.noisy_values(p_rule.id, p_rule.queues) n;
    UPDATE awa.rule_values v SET due_at = now_ + calm
     WHERE v.rule_id = p_rule.id AND v.due_at NOT BETWEEN now_ + calm / 2 AND now_ + calm
       AND (v.value_key = ANY (noisy.keys)
            OR awa.count_held(p_rule.id, v.value_key, backlog_min) = backlog_min);
    DELETE FROM awa.rule_values v
     WHERE v.rule_id = p_rule.id AND v.due_at < now_
       AND awa.count_held(p_rule.id, v.value_key, 1) = 0;
    INSERT INTO awa.rule_values (rule_id, value_key, value, state, due_at, used_s)
    SELECT p_rule.id, u.key, left(u.value, 200), 'noisy', now_ + calm,
           (SELECT coalesce(min(v.used_s), 0) FROM awa.rule_values v WHERE v.rule_id = p_rule.id)
      FROM unnest(noisy.keys, noisy.texts) u(key, value)
     WHERE NOT EXISTS (SELECT FROM awa.rule_values v
                        WHERE v.rule_id = p_rule.id AND v.value_key = u.key)
     LIMIT greatest(0, values_max - (SELECT count(*) FROM awa.rule_values v
                                      WHERE v.rule_id = p_rule.id));
    IF NOT FOUND THEN RETURN false; END IF;
    PERFORM awa.count_running_under(p_rule.id);
    RETURN true;
END $$;

-- Gives the free slots of a claim to held jobs, and returns whether it has released any. Each slot
-- goes to the value with the fewest running jobs, and among those to the one that has run least.
-- moves: available (held) -> available
-- index: deferred_jobs_held_by_value, the indexes of awa.running_by_value and awa.admit_jobs
-- bound: p_room jobs of each value
-- params: the rule; the others as for awa.release_for_claim
-- If the jobs that a value got earlier in this claim haven't started, another rule has held them,
-- and the slots go to the other values.
CREATE OR REPLACE FUNCTION awa.give_turns(p_rule uuid, p_queue text, p_room int,
                                          p_claimed_at timestamptz, p_is_clear boolean)
RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    memory_s constant float8 := 60;
    now_ constant timestamptz := clock_timestamp();
    open constant jsonb := awa.running_by_value(p_rule);
    unswept constant jsonb := CASE WHEN NOT p_is_clear THEN awa.first_unswept(p_rule, p_queue) END;
    refused constant bigint[] := ARRAY(
        SELECT v.value_key FROM awa.rule_values v
         WHERE v.rule_id = p_rule AND v.turn_at = p_claimed_at
           AND v.running > coalesce((open ->> v.value_key::text)::int, 0));
    turn record;
    grants jsonb := '{}';
    locked bigint[];
    ids bigint[] := '{}';
BEGIN
    FOR turn IN
        SELECT k.value_key, count(*) AS jobs FROM (
            SELECT v.value_key FROM awa.rule_values v
             CROSS JOIN LATERAL (
                   SELECT h.priority, h.run_at, h.job_id,
                          row_number() OVER (ORDER BY h.priority, h.run_at, h.job_id
                                             ROWS UNBOUNDED PRECEDING) AS place
                     FROM awa.held_by_value h
                    WHERE h.rule_id = p_rule AND h.value_key = v.value_key AND h.queue = p_queue
                    ORDER BY h.priority, h.run_at, h.job_id LIMIT p_room) j
             WHERE v.rule_id = p_rule AND v.value_key <> ALL (refused)
               AND (unswept -> v.value_key::text < jsonb_build_array(
                        j.priority, extract(epoch FROM j.run_at), j.job_id)) IS NOT TRUE
             ORDER BY j.place + coalesce((open ->> v.value_key::text)::int, 0),
                      v.used_s + v.running * extract(epoch FROM now_ - v.counted_at), v.turn_at
             LIMIT p_room) k
         GROUP BY 1
    LOOP
        locked := awa.lock_held(p_rule, turn.value_key, p_queue, turn.jobs);
        grants := grants || jsonb_build_object(turn.value_key, cardinality(locked));
        ids := ids || locked;
    END LOOP;
    IF ids = '{}' THEN RETURN false; END IF;
    -- A claim follows each end of an attempt, so the number has been the same since the last one.
    UPDATE awa.rule_values v
       SET used_s = v.used_s * memory_s / (memory_s + k.passed_s) + v.running * k.passed_s
                    + 1e-9,  -- or the product would underflow
           running = k.running + k.granted, counted_at = now_,
           turn_at = CASE WHEN k.running + k.granted > 0 THEN p_claimed_at ELSE v.turn_at END
      FROM (SELECT x.value_key, greatest(extract(epoch FROM now_ - x.counted_at), 0) AS passed_s,
                   coalesce((open ->> x.value_key::text)::int, 0) AS running,
                   coalesce((grants ->> x.value_key::text)::int, 0) AS granted
              FROM awa.rule_values x WHERE x.rule_id = p_rule AND x.value_key <> ALL (refused)
               FOR NO KEY UPDATE SKIP LOCKED) k
     WHERE v.rule_id = p_rule AND v.value_key = k.value_key;
    PERFORM awa.admit_jobs(p_rule, ids, true);
    RETURN true;
END $$;

-- Returns an object with the priority, due time and id of each noisy value's first job that is
-- still in a lane, for example because the sweep has locked it. Later jobs of the value must wait
-- for it.
-- bound: 250 rows of each lane
CREATE OR REPLACE FUNCTION awa.first_unswept(p_rule uuid, p_queue text) RETURNS jsonb
LANGUAGE sql VOLATILE AS $$
    SELECT jsonb_object_agg(k.value_key, k.place)
      FROM (SELECT DISTINCT ON (m.value_key) m.value_key,
                   jsonb_build_array(l.priority, extract(epoch FROM m.run_at), m.job_id) AS place
              FROM awa.lanes l, awa.waiting_positions(l.lane_id, 0, 250) w,
                   awa.match_rules(l.lane_id, w.seqs, NULL) m
             WHERE l.queue = p_queue AND m.rule_id = p_rule AND m.is_sure AND NOT m.has_turn
             ORDER BY m.value_key, l.priority, m.run_at, m.job_id) k;
$$;

-- Releases one job of a value that has had no slot for five seconds, because other jobs took all
-- slots. The job goes to the end of its lane, so it doesn't overtake them.
CREATE OR REPLACE FUNCTION awa.feed_starved(p_rule uuid, p_queue text) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    key_ bigint;
BEGIN
    SELECT v.value_key INTO key_ FROM awa.rule_values v
     WHERE v.rule_id = p_rule AND v.turn_at NOT BETWEEN now_ - interval '5 seconds' AND now_
       AND awa.is_holding(p_rule, v.value_key, p_queue)
     ORDER BY v.turn_at LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN RETURN; END IF;
    UPDATE awa.rule_values v SET turn_at = now_ WHERE v.rule_id = p_rule AND v.value_key = key_;
    IF NOT awa.running_by_value(p_rule) ? key_::text THEN
        PERFORM awa.admit_jobs(p_rule, awa.lock_held(p_rule, key_, p_queue, 1), false);
    END IF;
END $$;
