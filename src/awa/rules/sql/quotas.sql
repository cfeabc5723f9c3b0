-- Limits with a `cost`. Their rate is a *quota*, which limits the sum of the costs of the jobs that
-- start in a period. A job that costs more than the whole quota starts alone in an empty period.
--
-- Small jobs would take the quota as fast as it returns, so that a large job never fits. Therefore
-- the first held job that doesn't fit *reserves* its cost, and other jobs need room beyond that.
-- The claims that could start the job renew the reservation. Without them it lapses, so that a
-- queue without workers doesn't stop the rule's other queues.

-- Returns the number that a job has for a rule's `cost`, or null unless it is at least 0.
-- Unlike `per`, it also reads large arguments, because their jobs tend to cost the most.
CREATE OR REPLACE FUNCTION awa.stated_cost(p_cost text, p_tags text[], p_args json,
                                           p_metadata jsonb) RETURNS numeric
LANGUAGE plpgsql STABLE AS $$
DECLARE
    number_max_chars constant int := 1000;
    name constant text := substr(p_cost, 5);
    stated constant text := CASE
        WHEN starts_with(p_cost, 'arg:') THEN awa.arg_key(p_args, name)
        ELSE (SELECT * FROM awa.rule_value(p_cost, name, NULL, p_tags, NULL, p_metadata)) END;
BEGIN
    RETURN CASE WHEN length(stated) <= number_max_chars AND stated ~ '^[0-9]+([.][0-9]+)?$'
                THEN stated::numeric END;
END $$;

-- Returns how much of a quota a job takes. An expired job never starts, so it takes nothing.
CREATE OR REPLACE FUNCTION awa.job_cost(p_cost text, p_tags text[], p_args json, p_metadata jsonb,
                                        p_created_at timestamptz) RETURNS numeric
LANGUAGE sql STABLE
    RETURN CASE WHEN awa.is_expired(p_metadata, p_created_at, statement_timestamp()) THEN 0
                ELSE coalesce(awa.stated_cost(p_cost, p_tags, p_args, p_metadata), 1) END;

-- As awa.job_cost, for the job at a position.
-- index: ready_entries (lane_id, lane_seq)
CREATE OR REPLACE FUNCTION awa.cost_at(p_cost text, p_lane int, p_seq bigint) RETURNS numeric
LANGUAGE plpgsql VOLATILE STRICT
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    RETURN (SELECT awa.job_cost(p_cost, entry.tags, entry.args, entry.metadata, entry.created_at)
              FROM awa.ready_entries entry
             WHERE entry.lane_id = p_lane AND entry.lane_seq = p_seq LIMIT 1);
END $$;

-- Returns the reservations of a value, with the queue and kind of each job that the rule still
-- holds. It is inlined.
-- index: rule_reservations, deferred_jobs and queue_meta primary keys, rule_jobs (job_id)
-- bound: the value's reservations: one for each queue, and the jobs that were let through
-- Only *live* reservations count. They haven't lapsed, and their job is held by the rule in a queue
-- that isn't paused, or is on its way to a claim and hasn't been held by another rule since.
CREATE OR REPLACE FUNCTION awa.reservations(p_rule uuid, p_key bigint, p_now timestamptz)
RETURNS TABLE (job_id bigint, cost numeric, since timestamptz, renewed_at timestamptz, queue text,
               kind text, is_live boolean)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT reserved.job_id, reserved.cost, reserved.since, reserved.renewed_at,
           CASE WHEN job.is_held THEN job.queue END, job.kind,
           reserved.renewed_at BETWEEN p_now - interval '10 seconds' AND p_now
           AND coalesce(
               job.is_held AND NOT job.is_paused,
               (SELECT ruled.rule_id = p_rule AND ruled.outcome = 'let_through'
                  FROM awa.rule_jobs ruled
                 WHERE ruled.job_id = reserved.job_id ORDER BY ruled.at DESC LIMIT 1))
      FROM awa.rule_reservations reserved
      LEFT JOIN LATERAL (
           SELECT held.queue, held.kind, (held.held_by = p_rule) IS TRUE AS is_held,
                  settings.paused IS TRUE AS is_paused
             FROM awa.deferred_jobs held LEFT JOIN awa.queue_meta settings USING (queue)
            WHERE held.job_id = reserved.job_id OFFSET 0) job ON true
     WHERE reserved.rule_id = p_rule AND reserved.value_key = p_key;
END;

-- Returns those of a value's jobs that the quota has room for. Jobs with a reservation come first,
-- whether they are given or not, and no job passes one that doesn't fit.
-- index: rule_starts_by_value, the indexes of awa.reservations
-- bound: the given jobs
-- params: the rule, its spec, the value's key (0: no `per`); the jobs in order, and their costs
CREATE OR REPLACE FUNCTION awa.within_quota(p_rule uuid, p_spec jsonb, p_key bigint, p_ids bigint[],
                                            p_costs numeric[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    quota constant numeric := p_spec ->> 'rate_limit';
    now_ constant timestamptz := clock_timestamp();
    used constant numeric := coalesce(
        (SELECT cost FROM awa.used_in_period(p_rule, awa.rate_period(p_spec), p_key, now_)), 0);
BEGIN
    RETURN ARRAY(
        SELECT line.job_id
          FROM (SELECT job_id, given.no, own.cost,
                       sum(own.cost) OVER (ORDER BY reserved.since, given.no, job_id) - own.cost
                           AS cost_ahead
                  FROM unnest(p_ids, p_costs) WITH ORDINALITY given(job_id, cost, no)
                  FULL JOIN (SELECT * FROM awa.reservations(p_rule, p_key, now_) WHERE is_live)
                       reserved USING (job_id)
                 CROSS JOIN coalesce(given.cost, reserved.cost) own(cost)) line
         WHERE line.no IS NOT NULL
           AND used + line.cost_ahead + least(line.cost, quota) <= quota
         ORDER BY line.no);
END $$;

-- Returns the values in which a claim's next job has a reservation and still doesn't fit, and the
-- earliest time at which that may change. Renews these reservations. Most claims of a waiting queue
-- end here, without a lock and without reading arguments.
-- index: the indexes of awa.reservations and awa.used_in_period
-- bound: the reservations of the given values
-- params: the rule, its spec, the values' keys (null: no `per`); the claim's queue and kinds (null:
--         all)
CREATE OR REPLACE FUNCTION awa.awaiting_quota(
    p_rule uuid, p_spec jsonb, p_keys bigint[], p_queue text, p_kinds text[],
    OUT keys bigint[], OUT opens_at timestamptz)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    quota constant numeric := p_spec ->> 'rate_limit';
    period constant interval := awa.rate_period(p_spec);
    now_ constant timestamptz := clock_timestamp();
    renew_before constant timestamptz := now_ - interval '3 seconds';
    old_keys bigint[];
    old_ids bigint[];
BEGIN
    IF NOT p_spec ? 'cost' THEN RETURN; END IF;
    -- In an empty period, a job waits for the one ahead of it, which starts at once.
    SELECT array_agg(value.key), min(coalesce(used.falls_at, now_ + period)),
           array_agg(value.key) FILTER (WHERE next_job.renewed_at < renew_before),
           array_agg(next_job.job_id) FILTER (WHERE next_job.renewed_at < renew_before)
      INTO keys, opens_at, old_keys, old_ids
      FROM (SELECT coalesce(key, 0) FROM unnest(p_keys) key) value(key)
     CROSS JOIN LATERAL (
           SELECT line.*
             FROM (SELECT reserved.*,
                          sum(reserved.cost) OVER (ORDER BY reserved.since, reserved.job_id)
                              - reserved.cost AS cost_ahead
                     FROM awa.reservations(p_rule, value.key, now_) reserved
                    WHERE reserved.is_live) line
            WHERE line.queue = p_queue AND (line.kind = ANY (p_kinds)) IS NOT FALSE
            ORDER BY line.since, line.job_id LIMIT 1) next_job
      LEFT JOIN LATERAL awa.used_in_period(p_rule, period, value.key, now_) used ON true
     WHERE coalesce(used.cost, 0) + next_job.cost_ahead + least(next_job.cost, quota) > quota;
    IF old_keys IS NULL THEN RETURN; END IF;
    -- A value that can't be renewed here, as after a change of the rule's `cost`, is left to
    -- awa.reserve_quota.
    PERFORM FROM awa.rules stored WHERE stored.id = p_rule FOR NO KEY UPDATE SKIP LOCKED;
    IF FOUND THEN
        WITH renewed AS (
            UPDATE awa.rule_reservations own SET renewed_at = clock_timestamp()
              FROM unnest(old_keys, old_ids) due(key, job_id)
             WHERE own.rule_id = p_rule AND own.value_key = due.key AND own.job_id = due.job_id
               AND own.cost = (SELECT awa.job_cost(p_spec ->> 'cost', job.tags, job.args,
                                                   job.metadata, job.created_at)
                                 FROM awa.deferred_jobs job WHERE job.job_id = due.job_id)
            RETURNING own.value_key)
        SELECT ARRAY(SELECT unnest(old_keys) EXCEPT TABLE renewed) INTO old_keys;
    END IF;
    keys := ARRAY(SELECT unnest(keys) EXCEPT SELECT unnest(old_keys));
END $$;

-- Returns the held jobs that fit into the quota. Reserves it for them, and for the first job that
-- doesn't fit. The caller has locked the rule.
-- index: deferred_jobs primary key, the indexes of awa.within_quota
-- bound: the given jobs
-- params: the rule, its spec, the value's key (0: no `per`); the claim's queue and kinds (null:
--         all); the first held jobs, locked. No more than their number is returned.
CREATE OR REPLACE FUNCTION awa.reserve_quota(p_rule uuid, p_spec jsonb, p_key bigint, p_queue text,
                                             p_kinds text[], p_first bigint[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    -- Jobs with a higher priority may have come before these since they made their reservation.
    reserved constant bigint[] := ARRAY(
        SELECT own.job_id FROM awa.reservations(p_rule, p_key, now()) own
         WHERE own.queue = p_queue AND (own.kind = ANY (p_kinds)) IS NOT FALSE ORDER BY own.since);
    ids bigint[];
    costs numeric[];
    fitting bigint[];
BEGIN
    SELECT array_agg(line.job_id ORDER BY line.no), array_agg(held.cost ORDER BY line.no)
      INTO ids, costs
      FROM (SELECT job.id AS job_id, min(job.no) AS no
              FROM unnest(reserved || p_first) WITH ORDINALITY job(id, no)
             GROUP BY job.id ORDER BY min(job.no) LIMIT cardinality(p_first)) line
     CROSS JOIN LATERAL (
           SELECT awa.job_cost(p_spec ->> 'cost', job.tags, job.args, job.metadata, job.created_at)
                      AS cost
             FROM awa.deferred_jobs job
            WHERE job.job_id = line.job_id AND (job.held_by = p_rule) IS TRUE
              FOR UPDATE SKIP LOCKED) held;
    -- Renew first, so that a job whose reservation has lapsed gets its place back.
    UPDATE awa.rule_reservations own
       SET renewed_at = clock_timestamp(), cost = costs[array_position(ids, own.job_id)]
     WHERE own.rule_id = p_rule AND own.value_key = p_key AND own.job_id = ANY (ids);
    fitting := awa.within_quota(p_rule, p_spec, p_key, ids, costs);
    -- The jobs that fit reserve too, or the next job would pass them on their way to a claim.
    INSERT INTO awa.rule_reservations (rule_id, value_key, job_id, cost, since)
    SELECT p_rule, p_key, job.id, job.cost, clock_timestamp() + job.no * interval '1 microsecond'
      FROM unnest(ids, costs) WITH ORDINALITY job(id, cost, no)
     WHERE job.no <= cardinality(fitting) + 1 ON CONFLICT DO NOTHING;
    RETURN fitting;
END $$;
