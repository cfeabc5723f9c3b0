-- Returns how many databases divide a limit, and how many of them come after this one. These are
-- the present members of the fleet. If node numbers were set without `awa migrate`, there is no
-- roster, so the databases are those for which the limit was set, and each counts as the last.
-- bound: the members of the fleet
-- params: the number of databases for which the limit was set
CREATE OR REPLACE FUNCTION awa.place_in_fleet(p_divided_by int, OUT databases int, OUT later int)
LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    own constant int := awa.node_number();
BEGIN
    SELECT coalesce(nullif(count(*), 0), p_divided_by), count(*) FILTER (WHERE member.node > own)
      INTO databases, later
      FROM awa.fleet_members member WHERE member.removed_at IS NULL OR member.node = own;
END $$;

-- Returns this database's share of a limit that its fleet divides. The first members get the
-- remainder, and each gets at least 1, or its jobs would never start.
CREATE OR REPLACE FUNCTION awa.share_of_fleet(p_limit bigint, p_divided_by int) RETURNS bigint
LANGUAGE sql STABLE STRICT
    RETURN (SELECT greatest(1, (p_limit + place.later) / place.databases)
              FROM awa.place_in_fleet(p_divided_by) place);

-- Returns how much of a limit this database may use. p_divided_by is null for its own limits.
CREATE OR REPLACE FUNCTION awa.own_share(p_limit bigint, p_divided_by int) RETURNS bigint
LANGUAGE sql STABLE
    RETURN CASE WHEN p_divided_by IS NULL THEN p_limit
                ELSE awa.share_of_fleet(p_limit, p_divided_by) END;

-- Reduces the plan of a claim to what the limits of its queue allow, and notes why.
CREATE OR REPLACE FUNCTION awa.limit_claim(INOUT plan awa.claim_plan)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    room constant record := awa.room_in_queue(plan.queue, plan.max_jobs);
    note awa.claimed_job;
BEGIN
    plan.max_jobs := room.allowed;
    plan.claimed_at := clock_timestamp();  -- keeps the claim times of a limited queue in order
    note.kind := room.throttled_by;
    note.claimed_at := plan.claimed_at;
    note.run_at := plan.claimed_at + make_interval(secs => room.again_s);
    plan.note := note;
END $$;

-- Returns how many jobs of a limited queue may be claimed now. Called only for queues with a limit.
-- index: queue_meta primary key, lanes (queue, ...), then the indexes of awa.count_running and
--        awa.started_since
-- bound: running jobs, claims since each runtime's open_since, and a binary search in each lane
-- params: queue and wanted number. Returns the allowed number and, if it is lower, the reason
--         (busy, max_running or rate) and the seconds until the next try (null: when a job has
--         ended).
-- The caller holds the queue's lock until its transaction ends, so only one claim at a time counts.
-- Others don't wait for the lock but try again soon.
CREATE OR REPLACE FUNCTION awa.room_in_queue(
    p_queue text, p_limit int, OUT allowed int, OUT throttled_by text, OUT again_s float8)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    limits record;
    lanes int[];
    room bigint;
    started record;
BEGIN
    allowed := 0;
    PERFORM awa.pause_point('limit.before_lock');
    IF NOT awa.take_lock(awa.queue_limit_lock(), hashtext(p_queue)) THEN
        throttled_by := 'busy'; again_s := 0.005 * (1 + random());
        RETURN;
    END IF;
    PERFORM awa.pause_point('limit.after_lock');
    -- A new statement, so that it sees the claims of earlier holders of the lock.
    SELECT awa.own_share(m.max_running, m.running_divided_by) AS max_running,
           awa.own_share(m.rate_limit, m.rate_divided_by) AS rate_limit, m.rate_period_s
      INTO limits FROM awa.queue_meta m
     WHERE m.queue = p_queue;
    SELECT array_agg(l.lane_id) INTO lanes FROM awa.lanes l WHERE l.queue = p_queue;
    allowed := p_limit;
    IF limits.max_running IS NOT NULL THEN
        room := limits.max_running - awa.count_running(lanes);
        IF room < allowed THEN
            allowed := greatest(0, room); throttled_by := 'max_running';
        END IF;
    END IF;
    IF limits.rate_limit IS NOT NULL THEN
        SELECT * INTO started FROM awa.started_since(
            lanes, clock_timestamp() - make_interval(secs => limits.rate_period_s));
        room := limits.rate_limit - started.jobs;
        IF room < allowed THEN
            allowed := greatest(0, room); throttled_by := 'rate';
            -- Let several jobs accumulate, for at most a twentieth of the period, instead of
            -- claiming each alone.
            again_s := greatest(least(0.05, limits.rate_period_s / 20), limits.rate_period_s
                                - coalesce(extract(epoch
                                                   FROM clock_timestamp() - started.oldest)::float8,
                                                        0));
        END IF;
    END IF;
END $$;
