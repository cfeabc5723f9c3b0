-- When the jobs that an operation holds may stay in their lane.
--
-- Parking a job costs more than changing it, and the operation then has to write it again. So if an
-- operation is clearing a flood out of a lane, claims and the sweep leave the flood to it.
--
-- These functions only save work, and so they may use estimates. A claim that does take from the
-- lane still applies the hold to each job.

-- Returns the operations that hold jobs of a queue (null: of any queue) and run at full speed, and
-- how many jobs they have yet to change. Both are null if there is no such operation.
-- index: the partial index of rules, batch_operations primary key, batch_operation_holds
--        (released_at IS NULL)
-- bound: the active rules
CREATE OR REPLACE FUNCTION awa.holds_at_full_speed(p_queue text, OUT ids uuid[],
                                                   OUT jobs_left bigint)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    -- Without a step for this long, the operation has lost its leader or its turn, or is stuck.
    step_max_s constant float8 := 1;
    now_ constant timestamptz := clock_timestamp();
BEGIN
    SELECT array_agg(operation.id),
           sum(CASE operation.state
               WHEN 'scanning' THEN greatest(operation.confirmed, operation.total_matched)
               ELSE operation.total_matched - operation.processed - operation.skipped
                    - operation.errored END)
      INTO ids, jobs_left
      FROM awa.active_rules rule
     CROSS JOIN LATERAL (SELECT * FROM awa.batch_operations stored
                          WHERE stored.id = rule.id OFFSET 0) operation
     WHERE rule.guards_up_to IS NOT NULL
       AND (p_queue = ANY (rule.queues)) IS NOT FALSE
       AND operation.state IN ('scanning', 'running')
       AND operation.max_rows_per_second IS NULL
       AND operation.throttle IS NULL
       AND operation.waits_for IS NULL
       AND (operation.wait_until > now_) IS NOT TRUE
       AND (operation.trial ->> 'state' IN ('passed', 'overridden')) IS NOT FALSE
       AND abs(extract(epoch FROM now_ - operation.updated_at)) < step_max_s
       AND NOT EXISTS (SELECT FROM awa.batch_operation_holds switch
                        WHERE switch.released_at IS NULL);
END $$;

-- Returns whether a claim should leave a lane to these operations, because it begins with a flood
-- of their jobs: at least 250 jobs in a row, and a fifth of the jobs that they have left. A shorter
-- run is parked long before the operations are sure to have reached its end.
-- index: the indexes of awa.waiting_positions and awa.rule_verdicts
-- bound: 250 jobs, and a sample of 16 behind them
-- params: the lane; the result of awa.holds_at_full_speed
CREATE OR REPLACE FUNCTION awa.begins_with_held_flood(p_lane awa.lanes, p_holds uuid[],
                                                      p_jobs_left bigint) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    front_rows constant int := 250;
    sample_jobs constant int := 16;
    flood_min_share constant float8 := 0.2;
    front record;
    flood_jobs float8;
    flood_positions float8;
    sample record;
BEGIN
    -- Lanes whose jobs are starting don't pay for the search.
    IF awa.head_has_jobs(p_lane.lane_id) THEN
        RETURN false;
    END IF;
    front := awa.waiting_positions(p_lane.lane_id, 0, front_rows);
    IF front.walked < front_rows OR isempty(front.seqs) THEN
        RETURN false;
    END IF;
    -- The shards of a queue share its flood.
    flood_jobs := flood_min_share * p_jobs_left / coalesce(
        (SELECT settings.enqueue_shards FROM awa.queue_meta settings
          WHERE settings.queue = p_lane.queue), 1);
    -- Counting that many jobs would take too long. All lanes share one sequence, so assume that
    -- their positions are as far apart as the positions at the front.
    flood_positions := flood_jobs * (upper(front.seqs) - lower(front.seqs))
                       / awa.positions_in(front.seqs);
    SELECT count(*) AS jobs, range_agg(int8range(job.lane_seq, job.lane_seq + 1)) AS seqs
      INTO sample
      FROM generate_series(1, sample_jobs) step
     CROSS JOIN LATERAL (
           SELECT entry.lane_seq FROM awa.lane_candidates entry
            WHERE entry.lane_id = p_lane.lane_id
              AND entry.lane_seq >= lower(front.seqs)
                                    + (flood_positions * step / sample_jobs)::bigint
            ORDER BY entry.lane_seq LIMIT 1) job;
    RETURN sample.jobs = sample_jobs
           AND awa.are_all_held(p_lane.lane_id, sample.seqs, p_holds)
           AND awa.are_all_held(p_lane.lane_id, front.seqs, p_holds);
END $$;

-- Returns whether one of the given holds applies to each of these positions of a lane.
-- index: the indexes of awa.rule_verdicts
-- bound: the given positions and the few between them, times the given holds
CREATE OR REPLACE FUNCTION awa.are_all_held(p_lane int, p_seqs int8multirange, p_holds uuid[])
RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    to_read constant int8multirange := awa.merge_if_dense(p_seqs);
BEGIN
    RETURN p_seqs <@ (SELECT coalesce(range_agg(int8range(held.lane_seq, held.lane_seq + 1)), '{}')
                        FROM awa.rule_verdicts(p_lane, to_read, NULL, p_holds) held);
END $$;
