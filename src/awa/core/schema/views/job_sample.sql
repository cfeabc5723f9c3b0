-- Samples of jobs, for numbers that would take too long to count
-- (docs/internals/monitoring.md#estimates).

-- Returns position ranges that sample about p_rows waiting jobs from these lanes. Each range has a
-- weight: the number of jobs that one sampled job represents. A short lane is returned whole.
-- index: the indexes of awa.lane_stretches; ready_entries (lane_id, lane_seq)
-- bound: p_rows rows, but at least a hundredth of that for each lane
-- All lanes draw positions from one sequence, so a lane has gaps of any size. A long lane is cut
-- into pieces, and each piece is narrowed to its first and last row. The first rows of a piece are
-- all taken, and their density sets the width of the windows that are spread over the rest.
CREATE OR REPLACE FUNCTION awa.lane_windows(p_lanes int[], p_rows int)
RETURNS TABLE (lane int, dead int8multirange, windows int8range[], weights float8[])
LANGUAGE plpgsql STABLE ROWS 10
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    window_rows constant int := 16;
    pieces_max constant int := 128;
    live int8multirange;
    quota int;
    step bigint;
BEGIN
    FOR lane, live, dead, quota IN
        SELECT s.lane_id, range_agg(int8range(s.first_seq, e.last + 1)), range_agg(s.dead),
               greatest(p_rows / 100, p_rows / greatest(1, sum(
                   (sum(e.last - s.first_seq) > p_rows / 100)::int) OVER ()))
          FROM awa.lane_stretches(p_lanes) s CROSS JOIN LATERAL (
               SELECT r.lane_seq AS last FROM awa.lane_entries r
                WHERE r.lane_id = s.lane_id AND r.lane_seq >= s.first_seq
                  AND r.lane_seq < s.past_seq
                ORDER BY r.lane_seq DESC LIMIT 1) e
         GROUP BY s.lane_id
    LOOP
        PERFORM FROM unnest(live) g CROSS JOIN LATERAL (
                     SELECT FROM awa.lane_entries r
                      WHERE r.lane_id = lane AND r.lane_seq >= lower(g) AND r.lane_seq < upper(g)
                     OFFSET 0) r
         OFFSET quota LIMIT 1;
        IF NOT FOUND THEN
            SELECT array_agg(g), array_agg(1) INTO windows, weights FROM unnest(live) g;
            RETURN NEXT;
            CONTINUE;
        END IF;
        SELECT live * int8multirange(int8range(min(r.lane_seq), NULL)) INTO live
          FROM awa.lane_entries r WHERE r.lane_id = lane AND r.lane_seq >= lower(live);
        step := (upper(live) - lower(live)) / least(pieces_max, quota / window_rows / 3 + 1) + 1;
        WITH pieces AS MATERIALIZED (
            SELECT p.seqs, h.first, h.past, h.jobs::float8 / (h.past - h.first) AS density,
                   (SELECT max(r.lane_seq) FROM awa.lane_entries r
                     WHERE r.lane_id = lane AND r.lane_seq < upper(p.seqs)) + 1 - h.past AS rest
              FROM (SELECT live * int8multirange(int8range(x, x + step)) AS seqs
                      FROM generate_series(lower(live), upper(live), step) x OFFSET 0) p
             CROSS JOIN LATERAL (
                   SELECT min(k.lane_seq) AS first, max(k.lane_seq) + 1 AS past, count(*) AS jobs
                     FROM (SELECT r.lane_seq FROM awa.lane_entries r
                            WHERE r.lane_id = lane AND r.lane_seq >= lower(p.seqs)
                              AND r.lane_seq < upper(p.seqs)
                            ORDER BY r.lane_seq LIMIT window_rows) k) h
             WHERE h.jobs > 0
        ), strata AS (
            SELECT p.seqs, x AS first, least(p.length, p.past + p.rest - x) AS length, p.density
              FROM (SELECT *, ceil(sum(rest) OVER () * window_rows / greatest(quota, 1))::bigint
                              AS length
                      FROM pieces WHERE rest > 0) p
             CROSS JOIN generate_series(p.past, p.past + p.rest - 1, p.length) x
        ), chosen AS (
            SELECT p.seqs, int8range(p.first, p.past) AS span, 1 AS weight FROM pieces p
            UNION ALL
            -- Picks the window's offset by hash, so that periodic producers don't bias
            -- the sample.
            SELECT s.seqs, int8range(s.first + s.length * part / parts,
                                     s.first + s.length * (part + 1) / parts), parts
              FROM strata s, int8(ceil(s.length * s.density / window_rows)) parts,
                   abs(hashint8(s.first) % parts) part
        )
        SELECT array_agg(g), array_agg(c.weight) INTO windows, weights
          FROM chosen c CROSS JOIN unnest(c.seqs * int8multirange(c.span)) g;
        RETURN NEXT;
    END LOOP;
END $$;

-- Returns the share of a table's pages that holds about p_rows jobs.
CREATE OR REPLACE FUNCTION awa.sample_share(p_table regclass, p_rows int) RETURNS float8
LANGUAGE sql STABLE
    RETURN least(1, p_rows * 300.0 / greatest(1, pg_relation_size(p_table)));  -- bytes per job

-- Chooses a share of a table's pages: one from each of its equally long parts. The rows of a page
-- have a ctid from `first` to below `past`. The weights add up to the number of all pages.
-- TABLESAMPLE decides about each page separately, so it can take too many or too few, and it
-- repeats that error in each partition.
CREATE OR REPLACE FUNCTION awa.sample_pages(p_table regclass, p_share float8)
RETURNS TABLE (first tid, past tid, weight float8)
LANGUAGE sql STABLE ROWS 100 BEGIN ATOMIC
    SELECT format('(%s,0)', page)::tid, format('(%s,0)', page + 1)::tid, pages::float8 / parts
      FROM int8(pg_relation_size(p_table) / current_setting('block_size')::int) pages,
           int8(ceil(pages * p_share)) parts,
           generate_series(0, parts - 1) part,
           int8(part * pages / parts) start,
           -- The offset varies, so that periodic producers don't bias the sample.
           hashint8(hashtext(replace(p_table::text, 'awa.', '')) + part) draw,
           int8(start + abs(draw % ((part + 1) * pages / parts - start))) page;
END;

-- Returns a sample of the jobs in some states, of some queues and one priority (null: all). weight
-- is the number of jobs that a row stands for. Running and completed jobs are not supported.
-- index: the indexes of awa.lane_windows; deferred_jobs_by_state, finished_jobs (queue)
-- bound: about p_rows rows for each state
-- Where an index finds at most p_rows jobs, all of them are returned. Otherwise pages are sampled.
CREATE OR REPLACE FUNCTION awa.job_sample(
    p_states text[], p_queues text[], p_priority smallint, p_rows int)
RETURNS TABLE (
    id bigint, kind text, queue text, state text, priority smallint, attempt smallint, args json,
    tags text[], errors jsonb, run_at timestamptz, created_at timestamptz, ready_at timestamptz,
    finalized_at timestamptz, lane_id int, lane_seq bigint, weight float8, exact boolean)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT r.job_id, r.kind, s.queue, 'available' AS state, s.priority, r.attempt, r.args,
           coalesce(r.tags, '{}'), coalesce(r.errors, '[]'), coalesce(r.run_at, r.created_at),
           r.created_at, r.ready_at, NULL::timestamptz, r.lane_id, r.lane_seq, w.weight, s.exact
      FROM (SELECT k.*, l.queue, l.priority, 1 = ALL (k.weights) AS exact
              FROM awa.lane_windows(ARRAY(
                       SELECT l.lane_id FROM awa.lanes l
                        WHERE 'available' = ANY (p_states)
                          AND (p_queues IS NULL OR l.queue = ANY (p_queues))
                          AND (p_priority IS NULL OR l.priority = p_priority)), p_rows) k
              JOIN awa.lanes l ON l.lane_id = k.lane OFFSET 0) s
     CROSS JOIN unnest(s.windows, s.weights) w(seqs, weight)
     CROSS JOIN LATERAL (
           SELECT e.* FROM awa.lane_entries e
            WHERE e.lane_id = s.lane AND e.lane_seq >= lower(w.seqs) AND e.lane_seq < upper(w.seqs)
           OFFSET 0) r
     WHERE s.dead IS NULL OR NOT r.lane_seq <@ s.dead
    UNION ALL
    SELECT d.job_id, d.kind, d.queue, d.state, d.priority, d.attempt, d.args,
           coalesce(d.tags, '{}'), coalesce(d.errors, '[]'), awa.due_time(d.parent_step, d.run_at),
           d.created_at,
           CASE WHEN d.held_by IS NULL THEN d.deferred_at END,  -- a held job isn't late
           NULL AS finalized_at, NULL AS lane_id, NULL AS lane_seq, d.weight, d.weight = 1
      FROM (SELECT s AS state, awa.sample_share('awa.deferred_jobs', p_rows) AS share,
                   s <> 'scheduled' AND NOT EXISTS (
                       SELECT FROM awa.deferred_jobs d
                        WHERE d.state = s AND nullif(d.state, 'scheduled') IS NOT NULL
                          AND (p_queues IS NULL OR d.queue = ANY (p_queues)) OFFSET p_rows) AS few
              FROM unnest(p_states) s WHERE s NOT IN ('failed', 'cancelled') OFFSET 0) s
     CROSS JOIN LATERAL (
           SELECT d.*, 1::float8 AS weight FROM awa.deferred_jobs d
            WHERE s.few AND d.state = s.state AND nullif(d.state, 'scheduled') IS NOT NULL
           UNION ALL
           SELECT d.*, p.weight
             FROM awa.sample_pages('awa.deferred_jobs', s.share) p CROSS JOIN LATERAL (
                  SELECT * FROM awa.deferred_jobs
                   WHERE ctid >= p.first AND ctid < p.past OFFSET 0) d
            WHERE NOT s.few AND d.state = s.state) d
     WHERE (p_queues IS NULL OR d.queue = ANY (p_queues))
       AND (p_priority IS NULL OR d.priority = p_priority)
    UNION ALL
    SELECT f.job_id, f.kind, f.queue, f.state, f.priority, f.attempt, f.args,
           coalesce(f.tags, '{}'), coalesce(f.errors, '[]'), coalesce(f.run_at, f.created_at),
           f.created_at, f.created_at, f.finalized_at, NULL AS lane_id, NULL AS lane_seq, f.weight,
           f.weight = 1
      FROM (SELECT s AS state, awa.sample_share('awa.finished_jobs', p_rows) AS share,
                   s = 'failed' AND NOT EXISTS (
                       SELECT FROM awa.finished_jobs f
                        WHERE f.state = 'failed'
                          AND (p_queues IS NULL OR f.queue = ANY (p_queues)) OFFSET p_rows) AS few
              FROM unnest(p_states) s WHERE s IN ('failed', 'cancelled') OFFSET 0) s
     CROSS JOIN LATERAL (
           SELECT f.*, 1::float8 AS weight FROM awa.finished_jobs f
            WHERE s.few AND f.state = 'failed'
           UNION ALL
           SELECT f.*, p.weight
             FROM awa.sample_pages('awa.finished_jobs', s.share) p CROSS JOIN LATERAL (
                  SELECT * FROM awa.finished_jobs
                   WHERE ctid >= p.first AND ctid < p.past OFFSET 0) f
            WHERE NOT s.few AND f.state = s.state) f
     WHERE (p_queues IS NULL OR f.queue = ANY (p_queues))
       AND (p_priority IS NULL OR f.priority = p_priority);
END;

-- Returns how many of p_claimed jobs a runtime can run at once in a queue. Workers claim a few jobs
-- ahead and report ended ones in batches, so they can hold more jobs than they have slots.
CREATE OR REPLACE FUNCTION awa.within_slots(p_runtime uuid, p_queue text, p_claimed bigint)
RETURNS bigint LANGUAGE sql STABLE AS $$
    SELECT least(p_claimed, (SELECT CASE jsonb_typeof(t.queues -> p_queue)
                                         WHEN 'number' THEN (t.queues -> p_queue)::bigint
                                         ELSE t.all_queues_slots END
                               FROM awa.runtimes t WHERE t.id = p_runtime));
$$;
