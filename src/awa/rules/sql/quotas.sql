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

-- Returns the reservations that count. Their job is held by the rule in a queue that isn't paused,
-- or is on its way to a claim and hasn't been held by another rule since.
-- index: rule_reservations, deferred_jobs and queue_meta primary keys, rule_jobs (job_id)
-- bound: the value's reservations: one for each queue, and the jobs that were let through
CREATE OR REPLACE FUNCTION awa.live_reservations(p_rule uuid, p_key bigint)
RETURNS SETOF awa.rule_reservations
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    lapse_s constant float8 := 10;
    now_ constant timestamptz := clock_timestamp();
BEGIN
    RETURN QUERY
    SELECT reserved.* FROM awa.rule_reservations reserved
     WHERE reserved.rule_id = p_rule AND reserved.value_key = p_key
       AND reserved.renewed_at BETWEEN now_ - make_interval(secs => lapse_s) AND now_
       AND coalesce(
           (SELECT (held.held_by = p_rule AND settings.paused IS NOT TRUE) IS TRUE
              FROM awa.deferred_jobs held LEFT JOIN awa.queue_meta settings USING (queue)
             WHERE held.job_id = reserved.job_id),
           (SELECT ruled.rule_id = p_rule AND ruled.outcome = 'let_through' FROM awa.rule_jobs ruled
             WHERE ruled.job_id = reserved.job_id ORDER BY ruled.at DESC LIMIT 1));
END $$;

-- Returns those of a value's jobs that the quota has room for. Jobs with a reservation come first,
-- whether they are given or not, and no job passes one that doesn't fit.
-- index: rule_starts_by_value, the indexes of awa.live_reservations
-- bound: the given jobs
-- params: the rule, its spec, the value's key (0: no `per`); the jobs in order, and their costs
CREATE OR REPLACE FUNCTION awa.within_quota(p_rule uuid, p_spec jsonb, p_key bigint, p_ids bigint[],
                                            p_costs numeric[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    quota constant numeric := p_spec ->> 'rate_limit';
    used constant record := awa.used_in_period(p_rule, p_spec, p_key);
BEGIN
    RETURN ARRAY(
        SELECT line.job_id
          FROM (SELECT job_id, given.no, own.cost,
                       sum(own.cost) OVER (ORDER BY reserved.since, given.no, job_id) - own.cost
                           AS cost_ahead
                  FROM unnest(p_ids, p_costs) WITH ORDINALITY given(job_id, cost, no)
                  FULL JOIN awa.live_reservations(p_rule, p_key) reserved USING (job_id)
                 CROSS JOIN coalesce(given.cost, reserved.cost) own(cost)) line
         WHERE line.no IS NOT NULL
           AND used.cost + line.cost_ahead + least(line.cost, quota) <= quota
         ORDER BY line.no);
END $$;

-- Returns the reservations, live or not, of the held jobs that a claim could start.
-- index: rule_reservations and deferred_jobs primary keys
-- params: the rule, the value's key (0: no `per`); the claim's queue and kinds (null: all)
CREATE OR REPLACE FUNCTION awa.reservations_for_claim(p_rule uuid, p_key bigint, p_queue text,
                                                      p_kinds text[])
RETURNS SETOF awa.rule_reservations
LANGUAGE sql VOLATILE AS $$
    SELECT reserved.* FROM awa.rule_reservations reserved
     WHERE reserved.rule_id = p_rule AND reserved.value_key = p_key
       AND (SELECT held.held_by = p_rule AND held.queue = p_queue
                   AND (held.kind = ANY (p_kinds)) IS NOT FALSE
              FROM awa.deferred_jobs held WHERE held.job_id = reserved.job_id);
$$;

-- Returns whether a claim's next job has a recent reservation, and still doesn't fit. Most polls
-- end here, without a lock and without reading arguments.
-- params: as awa.reservations_for_claim, with the rule's spec
CREATE OR REPLACE FUNCTION awa.awaits_quota(p_rule uuid, p_spec jsonb, p_key bigint, p_queue text,
                                            p_kinds text[]) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    renew_s constant float8 := 3;
    now_ constant timestamptz := clock_timestamp();
BEGIN
    RETURN (SELECT awa.within_quota(p_rule, p_spec, p_key, array_agg(reserved.job_id),
                                    array_agg(reserved.cost)) = '{}'
              FROM awa.reservations_for_claim(p_rule, p_key, p_queue, p_kinds) reserved
            HAVING bool_and(reserved.renewed_at
                            BETWEEN now_ - make_interval(secs => renew_s) AND now_)) IS TRUE;
END $$;

-- Returns the held jobs that fit into the quota. Reserves it for them, and for the first job that
-- doesn't fit. The caller has locked the rule.
-- index: deferred_jobs primary key, the indexes of awa.within_quota
-- bound: the given jobs
-- params: as awa.awaits_quota; the first held jobs, locked. No more than their number is returned.
CREATE OR REPLACE FUNCTION awa.reserve_quota(p_rule uuid, p_spec jsonb, p_key bigint, p_queue text,
                                             p_kinds text[], p_first bigint[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    -- Jobs with a higher priority may have come before these since they made their reservation.
    reserved constant bigint[] := ARRAY(
        SELECT own.job_id FROM awa.reservations_for_claim(p_rule, p_key, p_queue, p_kinds) own
         ORDER BY own.since);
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
