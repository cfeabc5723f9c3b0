-- How claims pass a flood of held jobs without changing their rows.
--
-- A claim that meets a flood reads ahead, and stores the positions of the held jobs as the lane's
-- *held ranges*. From then on, claims take only the jobs between and behind these ranges. The
-- operation or the sweep works through the flood from its front, and the ranges shrink.
--
-- A range only saves work: a claim still applies the rules to each job that it takes. And a range
-- never keeps a job waiting for longer than the jobs ahead of it would, because claims
--
--   drop all ranges      if one of their rules has ended, has changed, or no longer holds its value,
--   remove late jobs     whose enqueue has committed since the ranges were read,
--   review their front   by sweeping it, and by removing the jobs that aren't held any more.
--
-- None of this needs a leader.

-- Returns the positions among which a claim may take jobs, and renews the lane's held ranges.
-- index: held_ranges primary key, and the indexes of the functions below
-- bound: one review, one page, and further pages for about 0.1 s
-- params: as awa.claimable_positions
-- returns: only nulls if the lane has no held ranges, and no positions if another session has it
CREATE OR REPLACE FUNCTION awa.pass_held(
    p_lane awa.lanes, p_from bigint, p_wanted int, p_seeks_flood boolean,
    OUT claimable awa.claimable)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    rest_s constant float8 := 0.25;
    held awa.held_ranges;
    ahead record;
BEGIN
    IF NOT awa.take_lock(awa.lane_lock(), p_lane.lane_id) THEN
        claimable.among := '{}';
        claimable.passes := 'held';
        claimable.is_unfinished := true;
        RETURN;
    END IF;
    held := awa.valid_ranges(p_lane);
    IF NOT isempty(held.seqs) AND p_from = 0
       AND (abs(extract(epoch FROM clock_timestamp() - held.rested_at)) < rest_s) IS NOT TRUE THEN
        held := awa.review_front(p_lane, held);
    END IF;
    IF p_seeks_flood OR NOT isempty(held.seqs) THEN
        ahead := awa.read_ahead(p_lane, held, p_from, p_wanted, p_seeks_flood);
        held := ahead.held;
    END IF;
    PERFORM awa.pause_point('rules.after_reading_ahead');
    IF isempty(held.seqs) THEN
        DELETE FROM awa.held_ranges stored WHERE stored.lane_id = p_lane.lane_id;
        RETURN;
    END IF;
    claimable.is_unfinished := ahead.stop = 'time';
    -- Finding the flood's end is more urgent than a review, unless a limit needs more parked jobs.
    IF claimable.is_unfinished
       AND NOT EXISTS (SELECT FROM awa.rules rule
                        WHERE rule.id = ANY (held.rules) AND rule.action = 'limit') THEN
        held.rested_at := clock_timestamp();
    END IF;
    INSERT INTO awa.held_ranges VALUES (held.*)
    ON CONFLICT (lane_id) DO UPDATE
       SET seqs = excluded.seqs, rules = excluded.rules, keys = excluded.keys,
           digest = excluded.digest, seen = excluded.seen, rested_at = excluded.rested_at;
    -- Jobs that weren't read are left out too. The claim would park a held one ahead of its turn.
    claimable.among := int8multirange(int8range(0, ahead.next_seq)) - held.seqs;
    claimable.passes := 'held';
    claimable.next_seq := CASE WHEN ahead.stop = 'enough' THEN ahead.next_seq END;
    claimable.again_s := CASE WHEN claimable.is_unfinished OR held.rested_at IS NULL THEN 0
                              ELSE rest_s END;
END $$;

-- Returns the stored ranges of a lane without late jobs, or no ranges if they are void.
-- index: held_ranges primary key, the indexes of awa.holders_digest and awa.late_among
-- bound: the holders, and the late jobs
CREATE OR REPLACE FUNCTION awa.valid_ranges(p_lane awa.lanes) RETURNS awa.held_ranges
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    snapshot constant pg_snapshot := pg_current_snapshot();
    held awa.held_ranges;
BEGIN
    SELECT * INTO held FROM awa.held_ranges stored
     WHERE stored.lane_id = p_lane.lane_id
       AND stored.digest = awa.holders_digest(stored.rules, stored.keys, p_lane.queue);
    IF NOT FOUND THEN
        RETURN (p_lane.lane_id, '{}', '{}', '{}', '', snapshot, NULL)::awa.held_ranges;
    END IF;
    held.seqs := held.seqs - awa.late_among(p_lane.lane_id, held.seqs, held.seen, snapshot);
    held.seen := snapshot;
    RETURN held;
END $$;

-- Sweeps the first jobs of the ranges, and returns the ranges without those that aren't held now.
-- moves: as the rules say
-- index: the indexes of awa.sweep_lane and awa.read_held
-- bound: twice 250 rows
-- While the leader's sweep or an operation is at the front, the reviews find nothing to do and rest.
CREATE OR REPLACE FUNCTION awa.review_front(p_lane awa.lanes, p_held awa.held_ranges)
RETURNS awa.held_ranges
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    front_rows constant int := 250;
    swept constant record := awa.sweep_lane(p_lane.lane_id, lower(p_held.seqs), front_rows,
                                            p_ignored => awa.holds_at_full_speed(p_lane.queue));
    front constant record := awa.read_held(p_lane, p_held, p_held.seqs, front_rows,
                                           p_is_exact => true, p_may_add => false);
BEGIN
    p_held.seqs := front.ranges * int8multirange(int8range(front.first_held, NULL))
                   + CASE WHEN front.is_last THEN '{}'
                          ELSE p_held.seqs * int8multirange(int8range(front.next_seq, NULL)) END;
    p_held.rested_at := CASE WHEN NOT swept.has_removed AND front.others = 0
                                  AND front.first_held IS NOT NULL THEN clock_timestamp() END;
    RETURN p_held;
END $$;

-- Extends the ranges until enough other jobs are found. Returns them, the first position that
-- wasn't read, and why it has stopped: enough (jobs), end (of the lane), full (too many ranges) or
-- time.
-- index: the indexes of awa.read_held
-- bound: as awa.pass_held; 500 ranges
-- params: as awa.pass_held
-- The jobs that start between the ranges split the pending positions, which each claim writes again.
CREATE OR REPLACE FUNCTION awa.read_ahead(
    p_lane awa.lanes, INOUT held awa.held_ranges, p_from bigint, p_wanted int,
    p_seeks_flood boolean, OUT next_seq bigint, OUT stop text)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    ranges_max constant int := 500;
    search_rows constant int := 500;
    page_max_rows constant int := 20000;
    page_max_growth constant int := 8;
    reading_max constant interval := interval '0.1 s';
    groups_max_share constant float8 := 0.75;
    until constant timestamptz := clock_timestamp() + reading_max;
    is_first boolean := true;
    groups_save_work boolean := true;
    page_rows int := greatest(least(2 * p_wanted::bigint + 16, page_max_rows),
                              CASE WHEN p_seeks_flood THEN search_rows END);
    began timestamptz;
    page record;
    excess bigint;  -- the start of the first range beyond the limit
    left_s float8;
BEGIN
    next_seq := p_from;
    WHILE stop IS NULL LOOP
        began := clock_timestamp();
        -- The first page has the jobs that awa.review_front has removed, which must stay removed.
        page := awa.read_held(p_lane, held, int8multirange(int8range(next_seq, NULL)) - held.seqs,
                              page_rows, p_is_exact => is_first OR NOT groups_save_work,
                              p_may_add => true);
        -- Forming groups is wasted if nearly every job has values of its own.
        groups_save_work := is_first OR page.evaluated < groups_max_share * page_rows;
        is_first := false;
        IF page.rules <> held.rules THEN
            held.rules := page.rules;
            held.keys := page.keys;
            held.digest := page.digest;
        END IF;
        held.seqs := held.seqs + page.ranges;
        next_seq := greatest(next_seq, page.next_seq,
                             CASE WHEN page.is_last THEN upper(held.seqs) END);
        p_wanted := p_wanted - page.others;
        excess := (SELECT lower(span) FROM unnest(held.seqs) span OFFSET ranges_max LIMIT 1);
        left_s := extract(epoch FROM until - clock_timestamp());
        stop := CASE WHEN excess < next_seq THEN 'full'
                     WHEN page.is_last THEN 'end'
                     WHEN p_wanted <= 0 OR isempty(held.seqs) THEN 'enough'
                     WHEN left_s <= 0 THEN 'time' END;
        held.seqs := held.seqs * int8multirange(int8range(NULL, excess));
        next_seq := least(next_seq, excess);
        -- The next page takes about the time that is left.
        page_rows := least(page_max_rows, page_rows * greatest(1, least(page_max_growth,
            left_s / greatest(extract(epoch FROM clock_timestamp() - began), 1e-6))));
    END LOOP;
END $$;
