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
    FOR queue, lane_id IN SELECT lane.queue, lane.lane_id FROM awa.lanes lane
                           WHERE (p_queues IS NULL OR lane.queue = ANY (p_queues))
                             AND lane.copy <> awa.turn_copy() LOOP
        seqs := (awa.waiting_positions(lane_id, 0, page)).seqs;
        last_page := (SELECT entry.lane_seq FROM awa.ready_entries entry
                       WHERE entry.lane_id = sample_backlog.lane_id
                         AND entry.lane_seq >= upper(seqs)
                       ORDER BY entry.lane_seq DESC OFFSET page - 1 LIMIT 1);
        IF NOT isempty(seqs) THEN
            seqs := seqs + (awa.waiting_positions(lane_id, coalesce(last_page, upper(seqs)),
                                                  page)).seqs;
        END IF;
        IF (SELECT entry.ready_at FROM awa.ready_entries entry
             WHERE entry.lane_id = sample_backlog.lane_id AND entry.lane_seq >= lower(seqs)
             ORDER BY entry.lane_seq LIMIT 1) < clock_timestamp() - interval '1 second' THEN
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
        SELECT sample.queue, sum(awa.positions_in(sample.seqs)) AS jobs,
               (SELECT count(*) FROM (SELECT FROM awa.deferred_jobs deferred
                                       WHERE deferred.held_by = p_rule
                                         AND deferred.queue = sample.queue
                                       ORDER BY deferred.priority, deferred.run_at, deferred.job_id
                                       LIMIT held_max) counted) AS held
          FROM sample GROUP BY sample.queue
    ), waiting AS MATERIALIZED (
        SELECT sample.queue, matched.value_key, min(matched.value) AS value, count(*) AS jobs,
               clock_timestamp() - min(matched.run_at) AS waited
          FROM sample, awa.rule_verdicts(sample.lane_id, sample.seqs, NULL, ARRAY[p_rule]) matched
         WHERE matched.verdict GROUP BY 1, 2
    ), open AS MATERIALIZED (
        SELECT lane.queue, running.lane_id, count(*) AS jobs,
               range_agg(int8range(running.lane_seq, running.lane_seq + 1)) FILTER (
                   WHERE running.claimed_at < clock_timestamp() - interval '0.1 s') AS seqs
          FROM awa.runtimes worker,
               awa.open_attempts(worker.id, worker.open_since - interval '1 second') running
          JOIN awa.lanes lane ON lane.lane_id = running.lane_id
         WHERE worker.state = 'alive'
           AND EXISTS (SELECT FROM waiting WHERE waiting.jobs >= waiting_min)
         GROUP BY 1, 2
    ), slow AS MATERIALIZED (
        SELECT open.queue, matched.value_key
          FROM open, awa.rule_verdicts(open.lane_id, open.seqs, NULL, ARRAY[p_rule]) matched
         WHERE matched.verdict GROUP BY 1, 2
        HAVING count(*)
                   > (SELECT greatest(least(sum(same_queue.jobs) - 1, 1),
                                      share * sum(same_queue.jobs))
                        FROM open same_queue WHERE same_queue.queue = open.queue)
    )
    SELECT waiting.value_key, min(waiting.value)
      FROM (SELECT waiting.*,
                   min(waiting.jobs) FILTER (WHERE waiting.waited > '1 s')
                       OVER (PARTITION BY waiting.queue) AS fewest
              FROM waiting) waiting
      JOIN backlogs USING (queue)
     WHERE waiting.jobs >= waiting_min
       AND (waiting.jobs > share * (backlogs.jobs + backlogs.held)
            OR waiting.waited > '2.5 s'
               AND (waiting.jobs >= 20 * waiting.fewest
                    OR (waiting.queue, waiting.value_key) IN (SELECT * FROM slow)))
     GROUP BY 1;
END $$;

-- Marks the values in force that are floods: they have at least a quarter of the largest backlog in
-- their queue. The others take turns too, or they would delay the smallest tenants, but they have
-- only piled up behind a flood. Such a value is judged again only once its backlog has doubled.
-- index: the indexes of awa.lane_windows and awa.rule_verdicts, deferred_jobs_held_by_value
-- bound: sample_rows, and held_max jobs of each value in force
-- The sample of awa.noisy_values won't do, because it makes the ends of a lane look large.
CREATE OR REPLACE FUNCTION awa.mark_floods(p_rule awa.rules) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    share constant float8 := 0.25;
    sample_rows constant int := 1000;
    held_max constant int := 20000;
BEGIN
    IF NOT EXISTS (SELECT FROM awa.rule_values tracked
                    WHERE tracked.rule_id = p_rule.id AND tracked.is_beside_flood) THEN
        RETURN;
    END IF;
    WITH jobs AS (
        SELECT lane.queue, matched.value_key, part.weight
          FROM awa.lane_windows(ARRAY(
                   SELECT lane.lane_id FROM awa.lanes lane
                    WHERE p_rule.queues IS NULL OR lane.queue = ANY (p_rule.queues)),
                   sample_rows) sample
          JOIN awa.lanes lane ON lane.lane_id = sample.lane
         CROSS JOIN LATERAL (SELECT span.weight, range_agg(span.seqs) AS seqs
                               FROM unnest(sample.windows, sample.weights) span(seqs, weight)
                              GROUP BY span.weight) part
         CROSS JOIN awa.rule_verdicts(sample.lane, part.seqs - coalesce(sample.dead, '{}'), NULL,
                                      ARRAY[p_rule.id]) matched
         WHERE matched.verdict
        UNION ALL
        SELECT held.queue, tracked.value_key, 1
          FROM awa.rule_values tracked CROSS JOIN LATERAL (
               SELECT held.queue FROM awa.held_by_value held
                WHERE held.rule_id = p_rule.id AND held.value_key = tracked.value_key
                ORDER BY held.queue, held.priority, held.run_at, held.job_id LIMIT held_max) held
         WHERE tracked.rule_id = p_rule.id
    ), by_queue AS (
        SELECT jobs.value_key, sum(jobs.weight) AS jobs,
               max(sum(jobs.weight)) OVER (PARTITION BY jobs.queue) AS largest
          FROM jobs GROUP BY jobs.queue, jobs.value_key
    ), backlogs AS (
        SELECT by_queue.value_key, sum(by_queue.jobs) AS jobs,
               bool_or(by_queue.jobs >= share * by_queue.largest) AS is_large
          FROM by_queue GROUP BY by_queue.value_key
    )
    UPDATE awa.rule_values tracked
       SET is_beside_flood = NOT backlogs.is_large,
           first_backlog = coalesce(tracked.first_backlog, backlogs.jobs)
      FROM backlogs
     WHERE tracked.rule_id = p_rule.id AND tracked.value_key = backlogs.value_key
       AND tracked.is_beside_flood
       AND (tracked.first_backlog IS NULL OR backlogs.jobs >= 2 * tracked.first_backlog);
END $$;

-- Puts a fair rule in force for the noisy values, and returns whether there is a new one. A value
-- is calm again when it has had no backlog for some seconds.
-- bound: the bounds of awa.noisy_values and awa.mark_floods; at most 100 values are in force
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
    is_renewed boolean;
    has_new boolean;
BEGIN
    SELECT array_agg(flood.value_key) AS keys, array_agg(flood.value) AS texts INTO noisy
      FROM awa.noisy_values(p_rule.id, p_rule.queues) flood;
    UPDATE awa.rule_values tracked SET due_at = now_ + calm
     WHERE tracked.rule_id = p_rule.id
       AND tracked.due_at NOT BETWEEN now_ + calm / 2 AND now_ + calm
       AND (tracked.value_key = ANY (noisy.keys)
            OR awa.count_held(p_rule.id, tracked.value_key, backlog_min) = backlog_min);
    is_renewed := FOUND;
    DELETE FROM awa.rule_values tracked
     WHERE tracked.rule_id = p_rule.id AND tracked.due_at < now_
       AND awa.count_held(p_rule.id, tracked.value_key, 1) = 0;
    INSERT INTO awa.rule_values (rule_id, value_key, value, state, is_beside_flood, due_at, used_s)
    SELECT p_rule.id, flood.key, left(flood.value, 200), 'noisy', true, now_ + calm,
           (SELECT coalesce(min(tracked.used_s), 0) FROM awa.rule_values tracked
             WHERE tracked.rule_id = p_rule.id)
      FROM unnest(noisy.keys, noisy.texts) flood(key, value)
     WHERE NOT EXISTS (SELECT FROM awa.rule_values tracked
                        WHERE tracked.rule_id = p_rule.id AND tracked.value_key = flood.key)
     LIMIT greatest(0, values_max - (SELECT count(*) FROM awa.rule_values tracked
                                      WHERE tracked.rule_id = p_rule.id));
    has_new := FOUND;
    IF has_new OR is_renewed THEN PERFORM awa.mark_floods(p_rule); END IF;
    IF has_new THEN PERFORM awa.count_running_under(p_rule.id); END IF;
    RETURN has_new;
END $$;

-- Gives the free slots of a claim to held jobs, and returns whether it has released any. Each slot
-- goes to the value with the fewest running jobs, and among those to the one that has run least.
-- moves: available (held) -> available
-- index: deferred_jobs_held_by_value, the indexes of awa.running_by_value and awa.admit_jobs
-- bound: p_room jobs of each value
-- params: the rule; the queue; the claim's free slots and its start; whether no waiting job is left
--         in the lanes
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
        SELECT tracked.value_key FROM awa.rule_values tracked
         WHERE tracked.rule_id = p_rule AND tracked.turn_at = p_claimed_at
           AND tracked.running > coalesce((open ->> tracked.value_key::text)::int, 0));
    turn record;
    grants jsonb := '{}';
    locked bigint[];
    ids bigint[] := '{}';
BEGIN
    FOR turn IN
        -- A job's place plus the running jobs of its value is how many would run with it. Sorting
        -- by that deals out all slots at once.
        SELECT chosen.value_key, count(*) AS jobs FROM (
            SELECT tracked.value_key FROM awa.rule_values tracked
             CROSS JOIN LATERAL (
                   SELECT held.priority, held.run_at, held.job_id,
                          row_number() OVER (ORDER BY held.priority, held.run_at, held.job_id
                                             ROWS UNBOUNDED PRECEDING) AS place
                     FROM awa.held_by_value held
                    WHERE held.rule_id = p_rule AND held.value_key = tracked.value_key
                      AND held.queue = p_queue
                    ORDER BY held.priority, held.run_at, held.job_id LIMIT p_room) job
             WHERE tracked.rule_id = p_rule AND tracked.value_key <> ALL (refused)
               -- JSON arrays of equal length compare element by element.
               AND (unswept -> tracked.value_key::text < jsonb_build_array(
                        job.priority, extract(epoch FROM job.run_at), job.job_id)) IS NOT TRUE
             ORDER BY job.place + coalesce((open ->> tracked.value_key::text)::int, 0),
                      tracked.used_s
                          + tracked.running * extract(epoch FROM now_ - tracked.counted_at),
                      tracked.turn_at
             LIMIT p_room) chosen
         GROUP BY 1
    LOOP
        locked := awa.lock_held(p_rule, turn.value_key, p_queue, turn.jobs);
        grants := grants || jsonb_build_object(turn.value_key, cardinality(locked));
        ids := ids || locked;
    END LOOP;
    IF ids = '{}' THEN RETURN false; END IF;
    -- A claim follows each end of an attempt, so the number has been the same since the last one.
    -- Earlier use fades with the time that has passed.
    UPDATE awa.rule_values tracked
       SET used_s = tracked.used_s * memory_s / (memory_s + latest.passed_s)
                    + tracked.running * latest.passed_s
                    + 1e-9,  -- or the product would underflow
           running = latest.running + latest.granted, counted_at = now_,
           turn_at = CASE WHEN latest.running + latest.granted > 0 THEN p_claimed_at
                          ELSE tracked.turn_at END
      FROM (SELECT tracked.value_key,
                   greatest(extract(epoch FROM now_ - tracked.counted_at), 0) AS passed_s,
                   coalesce((open ->> tracked.value_key::text)::int, 0) AS running,
                   coalesce((grants ->> tracked.value_key::text)::int, 0) AS granted
              FROM awa.rule_values tracked
             WHERE tracked.rule_id = p_rule AND tracked.value_key <> ALL (refused)
               FOR NO KEY UPDATE SKIP LOCKED) latest
     WHERE tracked.rule_id = p_rule AND tracked.value_key = latest.value_key;
    PERFORM awa.admit_jobs(p_rule, ids, true);
    RETURN true;
END $$;

-- Returns an object with the priority, due time and id of each noisy value's first job that is
-- still in a lane, for example because the sweep has locked it. Later jobs of the value must wait
-- for it.
-- bound: 250 rows of each lane
CREATE OR REPLACE FUNCTION awa.first_unswept(p_rule uuid, p_queue text) RETURNS jsonb
LANGUAGE sql VOLATILE AS $$
    SELECT jsonb_object_agg(earliest.value_key, earliest.place)
      FROM (SELECT DISTINCT ON (matched.value_key) matched.value_key,
                   jsonb_build_array(lane.priority, extract(epoch FROM matched.run_at),
                                     matched.job_id) AS place
              FROM awa.lanes lane, awa.waiting_positions(lane.lane_id, 0, 250) waiting,
                   awa.match_rules(lane.lane_id, waiting.seqs, NULL) matched
             WHERE lane.queue = p_queue AND matched.rule_id = p_rule AND matched.is_sure
               AND NOT matched.has_turn
             ORDER BY matched.value_key, lane.priority, matched.run_at, matched.job_id) earliest;
$$;

-- Releases one job of a value that has had no slot for five seconds, because other jobs took all
-- slots. The job goes to the end of its lane, so it doesn't overtake them.
CREATE OR REPLACE FUNCTION awa.feed_starved(p_rule uuid, p_queue text) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    now_ constant timestamptz := clock_timestamp();
    key_ bigint;
BEGIN
    SELECT tracked.value_key INTO key_ FROM awa.rule_values tracked
     WHERE tracked.rule_id = p_rule
       AND tracked.turn_at NOT BETWEEN now_ - interval '5 seconds' AND now_
       AND awa.is_holding(p_rule, tracked.value_key, p_queue)
     ORDER BY tracked.turn_at LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN RETURN; END IF;
    UPDATE awa.rule_values tracked SET turn_at = now_
     WHERE tracked.rule_id = p_rule AND tracked.value_key = key_;
    IF NOT awa.running_by_value(p_rule) ? key_::text THEN
        PERFORM awa.admit_jobs(p_rule, awa.lock_held(p_rule, key_, p_queue, 1), false);
    END IF;
END $$;
