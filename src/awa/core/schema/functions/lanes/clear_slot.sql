-- A job that ends in a closed slot keeps the whole slot for another retention period. These
-- functions therefore carry a slot's unfinished jobs forward long before it expires.

-- Carries some unfinished jobs of a closed slot into the current one, and returns whether it did.
-- moves: the moves of awa.carry_live
-- bound: the bound of awa.unfinished_in; under the lock, p_carry_limit jobs and 8 MiB of arguments
-- params: as awa.prune_slot, and whether the retention of the slot's completed jobs has passed
CREATE OR REPLACE FUNCTION awa.clear_slot(
    p_slot int, p_keep_s float8, p_carry_limit int, p_now timestamptz, p_has_expired boolean)
RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    step_max_bytes constant bigint := 8 * 1024 * 1024;
    -- Read before the search, which can't see the jobs of open transactions.
    had_writers constant boolean := awa.has_writers(p_slot);
    step record;
BEGIN
    SELECT array_agg(j.lane_id) FILTER (WHERE j.fits) AS lanes,
           array_agg(j.lane_seq) FILTER (WHERE j.fits) AS seqs,
           bool_and(j.fits) IS NOT FALSE AS is_last INTO step
      FROM (SELECT u.lane_id, u.lane_seq,
                   count(*) OVER so_far <= p_carry_limit
                       AND sum(u.bytes) OVER so_far - u.bytes < step_max_bytes AS fits
              FROM awa.unfinished_in(p_slot, p_carry_limit + 1) u
            WINDOW so_far AS (ROWS UNBOUNDED PRECEDING)) j;
    IF step.is_last THEN
        DELETE FROM awa.slot_backlogs b WHERE b.slot = p_slot;
    ELSIF NOT p_has_expired
          AND awa.first_closure_at(p_slot) > p_now - make_interval(secs => p_keep_s / 6) THEN
        RETURN false;  -- a burst may still drain without keeping any job for too long
    ELSIF NOT awa.is_worth_carrying(p_slot, p_keep_s, p_carry_limit, p_now, p_has_expired) THEN
        RETURN false;
    END IF;
    IF step.seqs IS NULL THEN
        UPDATE awa.ring_slots s SET is_clear = true
         WHERE s.slot = p_slot AND step.is_last AND NOT had_writers;
        RETURN false;
    END IF;
    PERFORM awa.pause_point('clear.before_lock');
    PERFORM awa.close_tables(p_slot);
    PERFORM awa.carry_live(p_slot, step.lanes, step.seqs);
    RETURN true;
END $$;

-- Returns whether an open transaction may have written jobs into a slot. Keeps no lock.
CREATE OR REPLACE FUNCTION awa.has_writers(p_slot int) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    EXECUTE format('LOCK TABLE awa.ready_entries_%s IN SHARE MODE NOWAIT', p_slot);
    RAISE EXCEPTION 'release the lock' USING ERRCODE = 'AW003';
EXCEPTION
    WHEN SQLSTATE 'AW003' THEN RETURN false;
    WHEN lock_not_available THEN RETURN true;
END $$;

-- Returns the running and waiting jobs of a slot, with the stored size of their arguments.
-- index: the indexes of awa.open_attempts and awa.lane_stretches; ready_entries (lane_id, lane_seq)
-- bound: the running jobs, the lanes, and p_limit waiting jobs (null: all); no ended jobs
CREATE OR REPLACE FUNCTION awa.unfinished_in(p_slot int, p_limit int)
RETURNS TABLE (lane_id int, lane_seq bigint, bytes int)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN QUERY
    SELECT s.lane_id, r.lane_seq, r.bytes
      FROM (SELECT a.lane_id, a.lane_seq, a.lane_seq + 1, NULL
              FROM awa.runtimes t, awa.open_attempts(t.id, t.open_since - interval '1 second') a
             WHERE NOT t.settled
            UNION ALL
            SELECT * FROM awa.lane_stretches()) s(lane_id, first_seq, past_seq, dead)
     CROSS JOIN LATERAL (
           SELECT e.lane_seq, pg_column_size(e.args) AS bytes FROM awa.ready_entries e
            WHERE e.slot = p_slot AND e.lane_id = s.lane_id
              AND e.lane_seq >= s.first_seq AND e.lane_seq < s.past_seq
              AND (s.dead IS NULL OR NOT e.lane_seq <@ s.dead)
            ORDER BY e.lane_seq LIMIT p_limit) r
     LIMIT p_limit;
END $$;

-- Returns whether carrying a slot's backlog frees more than it copies, both in jobs and in bytes.
-- bound: the slot's unfinished jobs and the closures of two slots, 100 times per retention period
-- params: as awa.clear_slot
-- A backlog that keeps growing gets into every slot, which would end retention for all queues. So
-- if the ring needs an expired slot in order to rotate, the current slot counts as freed too.
CREATE OR REPLACE FUNCTION awa.is_worth_carrying(
    p_slot int, p_keep_s float8, p_carry_limit int, p_now timestamptz, p_has_expired boolean)
RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    recount_after constant interval := make_interval(secs => p_keep_s / 100);
    current_slot constant smallint := (SELECT g.current_slot FROM awa.ring g);
    freed_slots int[] := ARRAY[p_slot];
    backlog record;
    is_worth boolean;
BEGIN
    SELECT b.is_worth_carrying INTO is_worth FROM awa.slot_backlogs b
     WHERE b.slot = p_slot AND b.open_slot = current_slot
       AND b.counted_at BETWEEN p_now - recount_after AND p_now;
    IF FOUND THEN RETURN is_worth; END IF;

    SELECT l.queue, sum(count(*)) OVER () AS jobs, sum(sum(u.bytes)) OVER () AS bytes INTO backlog
      FROM awa.unfinished_in(p_slot, NULL) u JOIN awa.lanes l USING (lane_id)
     GROUP BY l.queue ORDER BY count(*) DESC LIMIT 1;
    IF NOT FOUND THEN RETURN false; END IF;
    IF p_has_expired AND NOT EXISTS (
        SELECT FROM awa.ring_slots s
         WHERE s.slot <> current_slot AND (s.retired_txid IS NOT NULL OR awa.slot_is_empty(s.slot)))
    THEN
        freed_slots := freed_slots || current_slot::int;
    END IF;
    is_worth := backlog.jobs <= greatest(p_carry_limit, (
                SELECT sum(x.jobs) FROM awa.attempt_closures x WHERE x.slot = ANY (freed_slots)))
            AND backlog.bytes * 2 <= (
                SELECT sum((awa.slot_bytes())[s + 1]) FROM unnest(freed_slots) s);

    DELETE FROM awa.slot_backlogs b WHERE b.slot = p_slot;
    INSERT INTO awa.slot_backlogs (slot, open_slot, counted_at, jobs, queue, is_worth_carrying)
    VALUES (p_slot, current_slot, p_now, backlog.jobs, backlog.queue, is_worth)
    ON CONFLICT DO NOTHING;
    RETURN is_worth;
END $$;
