-- For a worker that serves all queues: finds the jobs of its own kinds among those of other
-- applications. No index has the kind, so the worker reads the lanes in which jobs have arrived, and
-- remembers how far it has read. See apps/worker/claiming/queue_search.py.

-- The number of jobs that a search reads at the front of a lane, and a claim beyond its own.
CREATE OR REPLACE FUNCTION awa.front_jobs() RETURNS int LANGUAGE sql IMMUTABLE RETURN 200;

-- Reads the next unclaimed rows of a lane. Returns their number, the position at which to continue,
-- the positions of the jobs of these kinds (null: none) and their number, and the other kinds.
-- index: ready_entries (lane_id, lane_seq), the indexes of awa.unclaimed_among and awa.dead_between
-- bound: p_limit rows
-- Each range of `own` begins right after a job of another kind. So a claim among these ranges
-- leaves no empty gaps pending.
CREATE OR REPLACE FUNCTION awa.read_kinds(
    p_lane int, p_kinds text[], p_from bigint, p_limit int,
    OUT walked int, OUT next_seq bigint, OUT own int8multirange, OUT own_jobs int,
    OUT other_kinds text[])
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    spans constant int8multirange :=
        awa.unclaimed_among(p_lane, int8multirange(int8range(p_from, NULL)));
    seqs bigint[];
    kinds text[];
    dead int8multirange;
BEGIN
    SELECT count(*), coalesce(max(job.lane_seq) + 1, p_from),
           array_agg(job.lane_seq), array_agg(job.kind)
      INTO walked, next_seq, seqs, kinds
      FROM awa.lane_page(p_lane, spans, p_limit) job;
    IF walked = 0 THEN
        RETURN;
    END IF;
    dead := awa.dead_between(p_lane, seqs[1], next_seq);
    other_kinds := ARRAY(SELECT DISTINCT job.kind FROM unnest(seqs, kinds) job(seq, kind)
                          WHERE job.kind <> ALL (p_kinds) AND (job.seq <@ dead) IS NOT TRUE);
    IF kinds <@ p_kinds AND dead IS NULL THEN
        own := int8multirange(int8range(p_from, next_seq));
        own_jobs := walked;
    ELSIF kinds && p_kinds THEN
        SELECT range_agg(int8range(coalesce(job.previous + 1, p_from), job.seq + 1)), count(*)
          INTO own, own_jobs
          FROM (SELECT entry.*, lag(entry.seq) OVER (ORDER BY entry.seq) AS previous
                  FROM unnest(seqs, kinds) entry(seq, kind)
                 WHERE (entry.seq <@ dead) IS NOT TRUE) job
         WHERE job.kind = ANY (p_kinds);
    END IF;
END $$;

-- Reads the first unclaimed rows of each lane, like awa.read_kinds but for many lanes at once.
-- Returns their number, the position at which to continue, and the kinds of their jobs.
-- index: the indexes of awa.unclaimed_spans and awa.read_kinds
-- bound: p_limit rows of each lane
CREATE OR REPLACE FUNCTION awa.front_kinds(p_lanes int[], p_limit int)
RETURNS TABLE (lane_id int, walked int, next_seq bigint, kinds text[])
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH fronts AS MATERIALIZED (
        SELECT * FROM awa.unclaimed_spans(p_lanes)
    )
    SELECT front.lane_id, page.*
      FROM fronts front CROSS JOIN LATERAL (
           SELECT count(*)::int, max(job.lane_seq) + 1, array_agg(DISTINCT job.kind)
             FROM awa.lane_page(front.lane_id, front.seqs, p_limit) job) page
     WHERE NOT front.has_tombstones
    UNION ALL
    SELECT front.lane_id, page.walked, page.next_seq, page.other_kinds
      FROM fronts front, awa.read_kinds(front.lane_id, '{}', 0, p_limit) page
     WHERE front.has_tombstones;
END $$;

-- Returns the kinds that a claim has to search for. Returns null if a plain claim will do, because
-- jobs wait in its lanes, and all that it may reach have these kinds.
-- moves: the moves of awa.take_back_returned
-- index: the indexes of awa.take_back_returned and awa.front_kinds
-- bound: the plan's max_jobs and awa.front_jobs() rows of each lane
CREATE OR REPLACE FUNCTION awa.kinds_to_search(
    p_plan awa.claim_plan, p_kinds text[], p_has_rules boolean) RETURNS text[]
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    page_rows constant int := p_plan.max_jobs + awa.front_jobs();
    taken_back constant int := awa.take_back_returned(p_plan.queue, p_kinds, p_plan.max_jobs);
BEGIN
    -- A plain claim wouldn't see the jobs that this transaction has put back, and rules change
    -- which jobs come next.
    IF taken_back > 0 OR p_has_rules THEN
        RETURN p_kinds;
    END IF;
    -- A page without kinds has only jobs that have left, and says nothing about those behind it.
    RETURN (SELECT CASE WHEN bool_and(front.kinds <@ p_kinds AND front.kinds <> '{}') THEN NULL
                        ELSE p_kinds END
              FROM awa.front_kinds(ARRAY(SELECT lane.lane_id FROM unnest(p_plan.lanes) lane),
                                   page_rows) front
             WHERE front.walked > 0);
END $$;

-- Returns the positions that a claim for these kinds may take in a lane, or null for all.
-- index: the indexes of awa.read_kinds and awa.lane_heads
-- bound: p_limit and awa.front_jobs() rows; among other kinds, further pages of 20,000 rows in all
-- The jobs that a claim passes stay in their place, as pending ranges in each later claim row. If
-- nobody takes them, these rows would grow without end. So beyond a limit, the worker claims the
-- other jobs too, and returns them as it does in a queue that it names.
CREATE OR REPLACE FUNCTION awa.positions_of_kinds(
    p_lane int, p_kinds text[], p_from bigint, p_limit int) RETURNS int8multirange
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    pending_max_ranges constant int := 1000;
    further_rows_max constant int := 20000;
    page_growth constant int := 4;
    rows_left int := further_rows_max;
    page_rows int := p_limit + awa.front_jobs();
    page record;
    own int8multirange := '{}';
BEGIN
    LOOP
        page := awa.read_kinds(p_lane, p_kinds, p_from, page_rows);
        own := own + coalesce(page.own, '{}');
        p_limit := p_limit - coalesce(page.own_jobs, 0);
        EXIT WHEN p_limit <= 0 OR page.walked < page_rows OR rows_left = 0;
        p_from := page.next_seq;
        page_rows := least(page_growth * page_rows, rows_left);
        rows_left := rows_left - page_rows;
    END LOOP;
    IF isempty(own) THEN
        RETURN own;
    END IF;
    PERFORM FROM awa.lane_heads head, unnest(head.owed)
      WHERE head.lane_id = p_lane OFFSET pending_max_ranges LIMIT 1;
    RETURN CASE WHEN NOT FOUND THEN own END;
END $$;

-- Returns whether a queue is paused, or the release of a runtime.
-- index: queue_meta primary key, the indexes of awa.is_paused_runtime
CREATE OR REPLACE FUNCTION awa.is_paused_for(p_queue text, p_runtime uuid) RETURNS boolean
LANGUAGE sql VOLATILE
    RETURN EXISTS (SELECT FROM awa.queue_meta m WHERE m.queue = p_queue AND m.paused)
        OR awa.is_paused_runtime(p_runtime);

-- Returns the lanes, except those of the named queues, in which jobs have arrived since a snapshot.
-- index: the indexes of awa.lanes_with_arrivals
-- bound: one probe for each lane; none if no position was drawn after p_settled
-- params:
--   p_seen     the snapshot that the previous call has returned (null: find all lanes with jobs)
--   p_settled  a position up to which that snapshot shows all jobs
--   p_mark     a mark that an earlier call has returned, or null
--   p_excepted LIKE patterns of more queues to leave out. The caller can't apply them, because its
--              snapshot may lack a lane whose jobs `seen` shows.
-- returns:
--   mark       null until all transactions up to p_mark have ended. Then the last position of that
--              earlier call is settled, and this is the mark for the last position of this call.
CREATE OR REPLACE FUNCTION awa.find_arrivals(
    p_named text[], p_seen pg_snapshot, p_settled bigint, p_mark xid8,
    p_excepted text[] DEFAULT '{}',
    OUT last_position bigint, OUT mark xid8, OUT seen pg_snapshot, OUT lanes int[])
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.pause_point('arrivals.before_snapshot');
    seen := pg_current_snapshot();
    PERFORM awa.pause_point('arrivals.after_snapshot');
    -- In this order, the snapshot shows no job beyond last_position.
    last_position := coalesce(pg_sequence_last_value('awa.job_positions'), 0);
    IF last_position = p_settled THEN
        lanes := '{}';
        RETURN;
    END IF;
    -- A transaction gets its ID before it draws a position, so the IDs behind last_position are
    -- lower than the one that this call gets now.
    IF p_mark IS NULL OR p_mark < pg_snapshot_xmin(seen) THEN
        mark := pg_current_xact_id();
    END IF;
    lanes := ARRAY(SELECT lane.lane_id FROM awa.lanes lane
                    WHERE lane.queue <> ALL (p_named) AND NOT lane.queue LIKE ANY (p_excepted));
    IF p_seen IS NULL THEN
        lanes := ARRAY(SELECT awa.used_lanes(lanes));
    ELSE
        lanes := ARRAY(SELECT awa.lanes_with_arrivals(lanes, p_settled, p_seen));
    END IF;
END $$;

-- Searches lanes for a job of these kinds, in the given order. Returns a row for each lane that it
-- has reached.
-- index: the indexes of awa.front_kinds, awa.read_kinds and awa.late_among
-- bound: the front of each lane; less than twice p_max_rows rows behind the fronts
-- params: runtime, kinds, max_rows; for each lane, `read_to` and `seen` of its previous search (0
--         and null: read its front)
-- returns:
--   read_to        all waiting jobs below it that the snapshot `seen` shows have other kinds; 0 if
--                  the front of the lane was enough
--   is_unfinished  whether the search has to continue there
CREATE OR REPLACE FUNCTION awa.search_lanes(
    p_runtime uuid, p_kinds text[], p_max_rows int, p_lanes int[], p_read_to bigint[],
    p_seen pg_snapshot[])
RETURNS TABLE (lane_id int, queue text, is_paused boolean, has_own boolean, other_kinds text[],
               read_to bigint, seen pg_snapshot, is_unfinished boolean)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    is_release_paused constant boolean := awa.is_paused_runtime(p_runtime);
    rows_left int := p_max_rows;
    lane record;
    page record;
BEGIN
    seen := pg_current_snapshot();
    FOR lane IN
        WITH given AS MATERIALIZED (
            SELECT given.*, stored.queue, is_release_paused OR settings.paused IS TRUE AS is_paused
              FROM unnest(p_lanes, p_read_to, p_seen) WITH ORDINALITY given(id, read_to, seen, n)
              JOIN awa.lanes stored ON stored.lane_id = given.id
              LEFT JOIN awa.queue_meta settings ON settings.queue = stored.queue
        )
        SELECT given.*, front.walked, front.next_seq, front.kinds
          FROM given LEFT JOIN awa.front_kinds(
                   ARRAY(SELECT g.id FROM given g WHERE g.read_to = 0 AND NOT g.is_paused),
                   awa.front_jobs()) front ON front.lane_id = given.id
         ORDER BY given.n
    LOOP
        lane_id := lane.id;
        queue := lane.queue;
        is_paused := lane.is_paused;
        IF lane.read_to = 0 OR is_paused THEN
            has_own := (lane.kinds && p_kinds) IS TRUE;
            other_kinds := ARRAY(SELECT kind FROM unnest(lane.kinds) kind
                                  WHERE kind <> ALL (p_kinds));
            is_unfinished := NOT has_own AND coalesce(lane.walked, 0) = awa.front_jobs();
            read_to := CASE WHEN is_unfinished THEN lane.next_seq ELSE 0 END;
        ELSE
            CONTINUE WHEN rows_left <= 0;
            -- An enqueue may have committed after the search had passed its position.
            read_to := least(lane.read_to, lower(awa.late_among(
                lane.id, int8multirange(int8range(0, lane.read_to)), lane.seen, seen)));
            page := awa.read_kinds(lane.id, p_kinds, read_to, p_max_rows);
            rows_left := rows_left - page.walked;
            has_own := page.own IS NOT NULL;
            other_kinds := page.other_kinds;
            is_unfinished := NOT has_own AND page.walked = p_max_rows;
            read_to := coalesce(lower(page.own), page.next_seq);
        END IF;
        RETURN NEXT;
    END LOOP;
END $$;

-- Returns whether a rule holds available jobs of these kinds in a queue.
-- index: deferred_jobs_by_state
-- bound: one probe for each kind
-- The subquery and the row comparison rule out the other indexes, which lack the kind.
CREATE OR REPLACE FUNCTION awa.is_holding_kinds(p_rule uuid, p_queue text, p_kinds text[])
RETURNS boolean
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM unnest(p_kinds) own(kind) CROSS JOIN LATERAL (
            SELECT held.kind, held.held_by FROM awa.deferred_jobs held
             WHERE nullif(held.state, 'scheduled') IS NOT NULL
               AND held.state = (SELECT 'available') AND held.queue = p_queue
               AND (held.kind, held.held_by) >= (own.kind, p_rule)
             ORDER BY held.kind, held.held_by LIMIT 1) held
         WHERE (held.kind, held.held_by) = (own.kind, p_rule));
END $$;

-- Returns the queues in which a limit or a fair rule holds jobs of these kinds. Only claims release
-- such jobs, so their lanes may be empty.
-- index: deferred_jobs_held, deferred_jobs_by_state
-- bound: one probe for each such rule, queue and kind
CREATE OR REPLACE FUNCTION awa.queues_holding_kinds(p_kinds text[]) RETURNS SETOF text
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
BEGIN
    RETURN QUERY
    WITH RECURSIVE holding(rule_id, queue) AS (
        SELECT rule.id, '' FROM awa.active_rules rule WHERE rule.action IN ('limit', 'fair')
        UNION ALL
        -- Skip to the rule's next queue in the index.
        SELECT holding.rule_id, held.queue FROM holding CROSS JOIN LATERAL (
            SELECT held.queue FROM awa.deferred_jobs held
             WHERE held.held_by = holding.rule_id AND held.queue > holding.queue
             ORDER BY held.queue, held.priority, held.run_at, held.job_id LIMIT 1) held
    )
    SELECT DISTINCT holding.queue FROM holding
     WHERE holding.queue <> '' AND awa.is_holding_kinds(holding.rule_id, holding.queue, p_kinds);
END $$;
