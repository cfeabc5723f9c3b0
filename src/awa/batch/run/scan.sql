-- name: confirmed
-- Selects the jobs `p` of `matched` that were confirmed for the operation.
-- index: confirmed_jobs primary key
p.id <@ (SELECT coalesce(range_agg(c.ids), int8multirange()) FROM awa.confirmed_jobs c
          WHERE c.operation_id = %(id)s
            AND c.block = ANY (ARRAY(SELECT DISTINCT f.id >> 12 FROM matched f)))


-- name: held_ids
-- Returns the next ids of jobs that were affected by rules in force during an operation's scan.
-- index: rules (ended_at) and the partial index, rule_jobs primary key
-- bound: `rows` jobs of each such rule
-- params: id (operation), after (job id), rows
-- The margin covers a claim that had held a job, but not committed, when the scan began.
SELECT ARRAY(
    SELECT DISTINCT c.job_id
      FROM awa.batch_operations o
      JOIN awa.rules r ON (r.ended_at < o.started_at - interval '1 minute') IS NOT TRUE
     CROSS JOIN LATERAL (
           SELECT k.job_id FROM awa.rule_jobs k
            WHERE k.rule_id = r.id AND k.job_id > %(after)s AND k.job_id <= o.scan_bound
              AND k.outcome <> 'left_alone'
            ORDER BY k.job_id LIMIT %(rows)s) c
     WHERE o.id = %(id)s
     ORDER BY c.job_id LIMIT %(rows)s)


-- name: operation_page
-- Returns the changed jobs among the next items of an operation and its continuations, and the job
-- id of the last item, which is null at the end.
-- index: batch_operation_blocks primary key
-- bound: `rows` items of each of these operations
-- params: operation, after (job id), rows
WITH page AS MATERIALIZED (
    SELECT i.job_id, i.state, i.changed_id
      FROM unnest(awa.operation_chain(%(operation)s)) o(id),
           awa.items_after(o.id, %(after)s, %(rows)s) i
     ORDER BY i.job_id FETCH FIRST (%(rows)s) ROWS WITH TIES
)
SELECT ARRAY(SELECT DISTINCT p.changed_id FROM page p
              WHERE p.state = 'processed' ORDER BY 1) AS ids,
       (SELECT max(p.job_id) FROM page p) AS last_id


-- name: unsteady_ids
-- Returns the next ids of jobs that may have moved during a scan: the running ones, and those that
-- were deferred or have entered a lane since its start. One snapshot shows all three places.
-- `last_id` is the last deferred job that was read, or null if no other follows.
-- index: the indexes of awa.running_jobs; deferred_jobs primary key; ready_entries (lane_id, txid)
-- bound: the running jobs, `walk` deferred ones, and the rows that have entered lanes since `seen`
-- params: after (job id), bound (greatest job id), queue (null: any), seen, rows, walk
WITH deferred AS MATERIALIZED (
    SELECT d.job_id,
           age(d.xmin) <= age(pg_snapshot_xmin(%(seen)s::text::pg_snapshot)::xid) AS is_new
      FROM awa.deferred_jobs d
     WHERE d.job_id > %(after)s AND d.job_id <= %(bound)s
       AND (%(queue)s::text IS NULL OR d.queue = %(queue)s)
     ORDER BY d.job_id LIMIT %(walk)s
), walked AS MATERIALIZED (
    SELECT CASE WHEN count(*) = %(walk)s THEN max(job_id) END AS last_id FROM deferred
)
SELECT walked.last_id, ARRAY(
    SELECT DISTINCT k.id
      FROM (SELECT r.id FROM awa.running_jobs r
            UNION ALL
            SELECT d.job_id FROM deferred d WHERE d.is_new
            UNION ALL
            SELECT w.job_id FROM awa.lanes l
             CROSS JOIN LATERAL (
                   SELECT e.job_id FROM awa.lane_rows e
                    WHERE e.lane_id = l.lane_id
                      AND e.txid >= pg_snapshot_xmin(%(seen)s::text::pg_snapshot)
                      AND NOT pg_visible_in_snapshot(e.txid, %(seen)s::text::pg_snapshot)
                    ORDER BY e.txid OFFSET 0) w
             WHERE %(queue)s::text IS NULL OR l.queue = %(queue)s) k
     WHERE k.id > %(after)s AND k.id <= coalesce(walked.last_id, %(bound)s)
     ORDER BY k.id LIMIT %(rows)s) AS ids
  FROM walked


-- name: in_scan
-- Selects the matching jobs `j` that are older than the scan.
-- params: bound (greatest job id), ids (null: any), and the parameters of the filter
j.id <= %(bound)s AND (%(ids)s::bigint[] IS NULL OR j.id = ANY (%(ids)s::bigint[])) AND {filter}


-- name: scan_compared
-- Adds all jobs that a comparison selects. Until its result replaces it, `before` has their note.
-- index: the indexes of {places}
-- bound: the backlog; the caller sets a statement timeout
-- params: id (operation), left (items that may be listed; null: any number), and the parameters of
--         {places}
WITH matched AS MATERIALIZED (
    SELECT j.id, j.lane_id, j.lane_seq, j.slot, j.note FROM {places} j
), listed AS (
    SELECT * FROM awa.list_items(%(id)s, ARRAY(
        SELECT awa.pending_item(p.id, p.lane_id, p.lane_seq, p.slot, p_note => p.note)
          FROM matched p WHERE {confirmed}), %(left)s) job_id
)
SELECT count(*) AS listed, (SELECT count(*) FROM matched p WHERE NOT {confirmed}) AS later
  FROM listed


-- name: scan_deferred
-- Adds a page of matching deferred jobs, by job id.
-- index: deferred_jobs (queue, job_id) for one queue, else its primary key; batch_operation_blocks
--         primary key
-- params: id (operation), after (job id), bound (greatest job id), queue (null: any), states
--         (eligible ones), parked_only (available ones alone), rows, left (items that may still be
--         listed; null: any number), and the parameters of the filter
-- Jobs that were added before don't count towards the limit.
WITH page AS MATERIALIZED (
    SELECT j.id, j.state = ANY (%(states)s) AND ({filter}) AS matches
      FROM (SELECT d.job_id AS id, d.kind, d.queue, d.state, d.priority, d.attempt, d.created_at,
                   awa.due_time(d.parent_step, d.run_at) AS run_at, d.args,
                   awa.shown_metadata(d.parent_step, d.run_at, d.metadata) AS metadata,
                   coalesce(d.tags, ARRAY[]::text[]) AS tags,
                   coalesce(d.errors, jsonb_build_array()) AS errors,
                   NULL::timestamptz AS finalized_at
              FROM awa.deferred_jobs d
             WHERE d.job_id > %(after)s AND d.job_id <= %(bound)s
               AND (%(queue)s::text IS NULL OR d.queue = %(queue)s)
               AND (NOT %(parked_only)s::boolean OR d.state = 'available')
             ORDER BY d.job_id
             LIMIT %(rows)s) j
), matched AS NOT MATERIALIZED (
    SELECT * FROM page p WHERE p.matches
), listed AS (
    SELECT * FROM awa.list_items(%(id)s, ARRAY(
        SELECT awa.pending_item(p.id)
          FROM matched p WHERE {confirmed}), %(left)s) job_id
)
SELECT count(*) AS walked, max(k.id) AS last_id, (SELECT count(*) FROM listed) AS listed,
       (SELECT count(*) FROM matched p WHERE NOT {confirmed}) AS later
  FROM page k


-- name: scan_ids
-- Adds a page of matching jobs that are selected by id.
-- index: the indexes of {jobs} for ids; batch_operation_blocks primary key
-- bound: the ids given
-- params: id (operation), ids (the page), left (items that may still be listed; null: any number),
--         and the parameters of the filter
-- Jobs that were added before don't count towards the limit.
WITH matched AS MATERIALIZED (
    SELECT j.id, j.lane_id, j.lane_seq, j.slot
      FROM {jobs} j
     WHERE j.id = ANY (%(ids)s::bigint[]) AND j.id <= %(bound)s AND {filter}
), listed AS (
    SELECT * FROM awa.list_items(%(id)s, ARRAY(
        SELECT awa.pending_item(p.id, p.lane_id, p.lane_seq, p.slot)
          FROM matched p WHERE {confirmed}), %(left)s) job_id
)
SELECT count(*) AS listed, (SELECT count(*) FROM matched p WHERE NOT {confirmed}) AS later
  FROM listed


-- name: scan_lanes
-- Adds a page of matching jobs in lanes. A page goes on in the next lane until it is full.
-- index: lanes primary key; the indexes of the walk; ready_tombstones (lane_id, first_seq)
-- bound: `lanes` lanes and `rows` rows
-- params: id (operation); lane, after_txid and after (where the page begins); queues and priority
--         (null: any); bound (greatest job id); left (items that may still be listed; null: any
--         number); the parameters of the walk, and the parameters of the filter
-- Tombstones are read once per lane, because a probe per row would cost more than the row. The
-- lateral joins keep the order of the lanes, and end when the page is full.
WITH lanes AS MATERIALIZED (
    SELECT lane_id
      FROM awa.lanes
     WHERE lane_id >= %(lane)s
       AND (%(queues)s::text[] IS NULL OR queue = ANY (%(queues)s::text[]))
       AND (%(priority)s::smallint IS NULL OR priority = %(priority)s::smallint)
     ORDER BY lane_id
     LIMIT %(lanes)s
), page AS MATERIALIZED (
    SELECT l.lane_id, k.*
      FROM lanes l
     CROSS JOIN LATERAL (
           SELECT d.*, (SELECT g.trusted_from FROM awa.ring g),
                  CASE WHEN d.lane_id = %(lane)s THEN %(after)s::bigint ELSE 0 END AS after,
                  CASE WHEN d.lane_id = %(lane)s THEN %(after_txid)s
                       ELSE '0' END::xid8 AS after_txid
             FROM awa.lane_heads d WHERE d.lane_id = l.lane_id OFFSET 0) h
     CROSS JOIN LATERAL (
           WITH seen AS MATERIALIZED (
               SELECT j.id, j.lane_seq, j.slot, j.txid,
                      j.due AND j.unclaimed AND j.id <= %(bound)s AND ({filter}) AS matches
                 FROM (SELECT r.job_id AS id, r.kind, h.queue, 'available'::text AS state,
                              h.priority, r.attempt, r.created_at,
                              coalesce(r.run_at, r.created_at) AS run_at, r.args, r.metadata,
                              coalesce(r.tags, ARRAY[]::text[]) AS tags,
                              coalesce(r.errors, jsonb_build_array()) AS errors,
                              NULL::timestamptz AS finalized_at,
                              r.lane_seq, r.slot, r.txid, r.due, r.unclaimed
                         FROM ({walk}) r) j
           )
           SELECT s.*, s.lane_seq <= h.last_dead AND s.lane_seq <@ (
                      SELECT awa.dead_between(h.lane_id, min(e.lane_seq), max(e.lane_seq))
                        FROM seen e) AS dead
             FROM seen s) k
     LIMIT %(rows)s
), matched AS NOT MATERIALIZED (
    SELECT * FROM page p WHERE p.matches AND p.dead IS NOT TRUE
), listed AS (
    SELECT * FROM awa.list_items(%(id)s, ARRAY(
        SELECT awa.pending_item(p.id, p.lane_id, p.lane_seq, p.slot)
          FROM matched p WHERE {confirmed}), %(left)s) job_id
)
-- Where the next page begins: after the last row of a full page, or else in the next lane.
SELECT (SELECT count(*) FROM page) AS walked, (SELECT count(*) FROM listed) AS listed,
       (SELECT count(*) FROM matched p WHERE NOT {confirmed}) AS later,
       coalesce((SELECT jsonb_build_object('lane', lane_id, 'txid', txid::text, 'seq', lane_seq)
                   FROM (SELECT * FROM page OFFSET %(rows)s - 1) last),
                (SELECT jsonb_build_object('lane', max(lane_id) + 1, 'txid', '0', 'seq', 0)
                   FROM lanes HAVING count(*) = %(lanes)s)) AS position,
       {may_have_late} AS may_have_late


-- name: may_have_late
-- Tells whether the `lanes` of run/scan_lanes may have late jobs from before the scan.
-- index: ready_entries (lane_id, txid, lane_seq)
-- bound: 1,000 rows of each lane
-- params: seen (snapshot of the scan's beginning)
EXISTS (
    SELECT FROM lanes l
     CROSS JOIN LATERAL (SELECT d.seen, d.cursor FROM awa.lane_heads d
                          WHERE d.lane_id = l.lane_id AND d.seen IS NOT NULL OFFSET 0) h
     WHERE (SELECT count(*) = 1000
                   OR bool_or(k.lane_seq < h.cursor AND NOT pg_visible_in_snapshot(k.txid, h.seen))
              FROM (SELECT w.txid, w.lane_seq FROM awa.lane_rows w
                     WHERE w.lane_id = l.lane_id AND w.txid >= pg_snapshot_xmin(h.seen)
                       AND w.txid < pg_snapshot_xmax(%(seen)s::text::pg_snapshot)
                     ORDER BY w.txid, w.lane_seq LIMIT 1000) k))


-- name: scan_places
-- Adds a page of matching running or ended jobs, by job id.
-- index: the indexes of {places} for id; dlq_entries and batch_operation_blocks primary keys
-- params: as scan_deferred, without parked_only; letters (see JobSource)
WITH page AS MATERIALIZED (
    SELECT j.id, j.state = ANY (%(states)s) AND ({filter})
                 AND (%(letters)s::boolean IS NULL OR %(letters)s::boolean = EXISTS (
                      SELECT FROM awa.dlq_entries q WHERE q.job_id = j.id OFFSET 0)) AS matches
      FROM (SELECT k.* FROM {places} k
             WHERE k.id > %(after)s AND k.id <= %(bound)s
               AND (%(queue)s::text IS NULL OR k.queue = %(queue)s)
             ORDER BY k.id
             LIMIT %(rows)s) j
), matched AS NOT MATERIALIZED (
    SELECT * FROM page p WHERE p.matches
), listed AS (
    SELECT * FROM awa.list_items(%(id)s, ARRAY(
        SELECT awa.pending_item(p.id)
          FROM matched p WHERE {confirmed}), %(left)s) job_id
)
SELECT count(*) AS walked, max(k.id) AS last_id, (SELECT count(*) FROM listed) AS listed,
       (SELECT count(*) FROM matched p WHERE NOT {confirmed}) AS later
  FROM page k


-- name: scan_undone
-- Adds a page of jobs that an operation changed and no other undo has restored, by job id.
-- index: batch_operation_blocks primary key, batch_operations (undo_of)
-- params: id (the undo), undo_of (what it takes back), after (job id), rows, left (items that may
--         still be listed; null: any number)
-- The operation has ended, so its items don't change, and the statement run/expire keeps them
-- while the undo is active. Of a rerun, the copies are added. The submission has confirmed the jobs
-- of a search.
WITH page AS MATERIALIZED (
    SELECT i.job_id, i.changed_id AS id, i.lane_id, i.lane_seq, i.slot, i.state
      FROM awa.items_after(%(undo_of)s, %(after)s, %(rows)s) i
), restored AS (
    SELECT k.job_id
      FROM awa.batch_operations u, awa.items_of(u.id, ARRAY(SELECT id FROM page)) k
     WHERE u.undo_of = %(undo_of)s AND u.id <> %(id)s AND k.state = 'processed'
), matched AS NOT MATERIALIZED (
    SELECT * FROM page p WHERE p.state = 'processed' AND p.id NOT IN (SELECT job_id FROM restored)
), listed AS (
    SELECT * FROM awa.list_items(%(id)s, ARRAY(
        SELECT awa.pending_item(p.id, p.lane_id, p.lane_seq, p.slot)
          FROM matched p WHERE {confirmed}), %(left)s) job_id
)
SELECT count(*) AS walked, max(p.job_id) AS last_id, (SELECT count(*) FROM listed) AS listed
  FROM page p


-- name: snapshot
-- Returns the current snapshot as text.
SELECT pg_current_snapshot()::text AS snapshot


-- name: walk_late
-- Returns late rows below the lane's cursor, by transaction.
-- index: ready_entries (lane_id, txid, lane_seq)
-- params: until (snapshot), rows
-- Of two lower bounds, PostgreSQL may start at the row comparison. So that includes the other one,
-- or the first page would read the index entries of the lane's whole history.
SELECT w.*, w.lane_seq < h.cursor AND w.lane_seq >= h.trusted_from
   AND NOT pg_visible_in_snapshot(w.txid, h.seen) AS due
  FROM awa.lane_rows w, (SELECT pg_snapshot_xmin(h.seen)) s(txid)
 WHERE w.lane_id = h.lane_id AND w.txid >= s.txid
   AND (w.txid, w.lane_seq) > (greatest(h.after_txid, s.txid),
                               CASE WHEN h.after_txid >= s.txid THEN h.after ELSE 0 END)
   AND w.txid < pg_snapshot_xmax(%(until)s::text::pg_snapshot)
 ORDER BY w.txid, w.lane_seq
 LIMIT %(rows)s


-- name: walk_owed
-- Returns the pending ranges below the lane's cursor, by position.
-- index: ready_entries (lane_id, lane_seq)
-- params: upto (position), rows
SELECT w.*, true AS due
  FROM unnest(h.owed) WITH ORDINALITY g(span, n)
 CROSS JOIN LATERAL (
       SELECT k.* FROM awa.lane_rows k
        WHERE k.lane_id = h.lane_id AND k.lane_seq >= greatest(lower(g.span), h.after + 1)
          AND k.lane_seq < upper(g.span) AND k.lane_seq <= %(upto)s
        ORDER BY k.lane_seq LIMIT %(rows)s) w
 WHERE upper(g.span) > h.after
 ORDER BY g.n, w.lane_seq
 LIMIT %(rows)s


-- name: walk_since
-- Returns rows that entered the lane after the scan began, by transaction. Older jobs may be among
-- them.
-- index: ready_entries (lane_id, txid, lane_seq)
-- params: seen (snapshot of the scan's beginning), until, rows
-- For the lower bounds, see run/walk_late.
SELECT w.*,
       w.lane_seq >= h.trusted_from AND NOT pg_visible_in_snapshot(w.txid,
           %(seen)s::text::pg_snapshot)
       AND (w.lane_seq >= h.cursor OR w.lane_seq <@ (SELECT awa.in_memory(h.owed))
            OR NOT pg_visible_in_snapshot(w.txid, h.seen)) AS due
  FROM awa.lane_rows w, (SELECT pg_snapshot_xmin(%(seen)s::text::pg_snapshot)) s(txid)
 WHERE w.lane_id = h.lane_id AND w.txid >= s.txid
   AND (w.txid, w.lane_seq) > (greatest(h.after_txid, s.txid),
                               CASE WHEN h.after_txid >= s.txid THEN h.after ELSE 0 END)
   AND w.txid < pg_snapshot_xmax(%(until)s::text::pg_snapshot)
 ORDER BY w.txid, w.lane_seq
 LIMIT %(rows)s


-- name: walk_window
-- Returns the pending rows and those from the lane's cursor on, by position, up to the last position
-- before the scan. A cursor that passes a held flood during the scan thus changes nothing.
-- index: ready_entries (lane_id, lane_seq)
-- params: upto (position), rows
SELECT w.*, true AS due
  FROM unnest((h.owed + int8multirange(int8range(h.first_waiting, NULL)))
              * int8multirange(int8range(h.after + 1, NULL))) WITH ORDINALITY g(span, n)
 CROSS JOIN LATERAL (
       SELECT k.* FROM awa.lane_rows k
        WHERE k.lane_id = h.lane_id AND k.lane_seq >= lower(g.span)
          AND k.lane_seq <= least(upper(g.span) - 1, %(upto)s)
        ORDER BY k.lane_seq LIMIT %(rows)s) w
 ORDER BY g.n, w.lane_seq
 LIMIT %(rows)s


-- name: was_deferred
-- Selects jobs `j` that aren't available, or became so after the operation's hold had begun.
-- params: id (operation), were (the states that its filter names)
(j.state <> 'available'
 OR (SELECT CASE WHEN o.hold_is_default AND o.confirmed IS NULL
                 THEN greatest(o.submitted_at, o.not_before) ELSE o.submitted_at END
       FROM awa.batch_operations o WHERE o.id = %(id)s)
    BETWEEN j.created_at AND j.run_at
    AND CASE WHEN j.attempt > 0 THEN 'retryable' ELSE 'scheduled' END = ANY (%(were)s::text[])
 OR EXISTS (SELECT FROM awa.rule_jobs c WHERE c.rule_id = %(id)s AND c.job_id = j.id OFFSET 0))


-- name: confirmed_scanned
-- Records how many jobs a scan has left out, and deletes the confirmed jobs, which are items now.
-- params: id, later, listed (the jobs of this step, which total_matched lacks), by_id (whether
--         the scan was a lookup, after which records/count_left_out needs the confirmed jobs)
WITH deleted AS (
    DELETE FROM awa.confirmed_jobs c WHERE c.operation_id = %(id)s AND NOT %(by_id)s
)
UPDATE awa.batch_operations o
   SET arrived_later = greatest(o.arrived_later, %(later)s),
       left_before_scan = greatest(0, least(coalesce(o.previewed, o.confirmed), o.max_jobs)
                                      - o.total_matched - %(listed)s)
 WHERE o.id = %(id)s
