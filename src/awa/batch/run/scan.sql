-- name: confirmed
-- Selects the jobs `p` of `matched` that were confirmed for the operation.
-- index: confirmed_jobs primary key
p.id <@ (SELECT coalesce(range_agg(c.ids), int8multirange()) FROM awa.confirmed_jobs c
          WHERE c.operation_id = %(id)s
            AND c.block = ANY (ARRAY(SELECT DISTINCT f.id >> 12 FROM matched f)))


-- name: listing
-- Adds the `item` of each confirmed job in `matched`, and counts the new items and the other jobs.
-- index: batch_operation_blocks primary key
-- params: id (operation), left (items that may still be listed; null: any number)
-- Jobs that were added before don't count towards the limit.
listed AS (
    SELECT * FROM awa.list_items(%(id)s, ARRAY(SELECT p.item FROM matched p WHERE {confirmed}),
                                 %(left)s) job_id
), counts AS (
    SELECT count(*) AS listed, (SELECT count(*) FROM matched p WHERE NOT {confirmed}) AS later
      FROM listed
)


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
-- params: the parameters of {places} and {listing}
WITH matched AS MATERIALIZED (
    SELECT j.id, awa.pending_item(j.id, j.lane_id, j.lane_seq, j.slot, p_note => j.note) AS item
      FROM {places} j
), {listing}
SELECT * FROM counts


-- name: scan_ids
-- Adds a page of matching jobs that are selected by id.
-- index: the indexes of {jobs} for ids
-- bound: the ids given
-- params: ids (the page), bound (greatest job id), and the parameters of the filter and {listing}
WITH matched AS MATERIALIZED (
    SELECT j.id, awa.pending_item(j.id, j.lane_id, j.lane_seq, j.slot) AS item
      FROM {jobs} j
     WHERE j.id = ANY (%(ids)s::bigint[]) AND j.id <= %(bound)s AND {filter}
), {listing}
SELECT * FROM counts


-- name: scan_lanes
-- Adds a page of matching jobs in lanes. A page goes on in the next lane until it is full.
-- index: lanes primary key; the indexes of the walk; ready_tombstones (lane_id, first_seq)
-- bound: `lanes` lanes and `rows` rows
-- params: lane, after_txid and after (where the page begins); queues and priority (null: any);
--         bound (greatest job id); the parameters of the walk, the filter and {listing}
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
    SELECT id, awa.pending_item(id, lane_id, lane_seq, slot) AS item
      FROM page WHERE matches AND dead IS NOT TRUE
), {listing}
-- Where the next page begins: after the last row of a full page, or else in the next lane.
SELECT (SELECT count(*) FROM page) AS walked, counts.*,
       coalesce((SELECT jsonb_build_object('lane', lane_id, 'txid', txid::text, 'seq', lane_seq)
                   FROM (SELECT * FROM page OFFSET %(rows)s - 1) last),
                (SELECT jsonb_build_object('lane', max(lane_id) + 1, 'txid', '0', 'seq', 0)
                   FROM lanes HAVING count(*) = %(lanes)s)) AS position,
       {may_have_late} AS may_have_late
  FROM counts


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
-- Adds a page of matching deferred, running or ended jobs, by job id.
-- index: the indexes of {places} for id, or for queue and id; dlq_entries primary key
-- params: after (job id), bound (greatest job id), queue (null: any), states (eligible ones),
--         parked_only (available ones alone), letters (see JobSource), rows, and the parameters of
--         the filter and {listing}
WITH page AS MATERIALIZED (
    SELECT j.id, j.state = ANY (%(states)s) AND ({filter})
                 AND (%(letters)s::boolean IS NULL OR %(letters)s::boolean = EXISTS (
                      SELECT FROM awa.dlq_entries q WHERE q.job_id = j.id OFFSET 0)) AS matches
      FROM (SELECT k.* FROM {places} k
             WHERE k.id > %(after)s AND k.id <= %(bound)s
               AND (%(queue)s::text IS NULL OR k.queue = %(queue)s)
               AND (NOT %(parked_only)s::boolean OR k.state = 'available')
             ORDER BY k.id
             LIMIT %(rows)s) j
), matched AS NOT MATERIALIZED (
    SELECT id, awa.pending_item(id) AS item FROM page WHERE matches
), {listing}
SELECT * FROM (SELECT count(*) AS walked, max(id) AS last_id FROM page) walk, counts


-- name: scan_undone
-- Adds a page of jobs that an operation changed and no other undo has restored, by job id.
-- index: batch_operation_blocks primary key, batch_operations (undo_of)
-- params: id (the undo), undo_of (what it takes back), after (job id), rows, and those of {listing}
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
    SELECT id, awa.pending_item(id, lane_id, lane_seq, slot) AS item
      FROM page WHERE state = 'processed' AND id NOT IN (SELECT job_id FROM restored)
), {listing}
SELECT * FROM (SELECT count(*) AS walked, max(job_id) AS last_id FROM page) walk, counts


-- name: snapshot
-- Returns the current snapshot as text.
SELECT pg_current_snapshot()::text AS snapshot


-- name: walk_transactions
-- Returns the late rows below the lane's cursor, or in the phase `since` the rows that entered the
-- lane after the scan began, among which may be older jobs.
-- index: ready_entries (lane_id, txid, lane_seq)
-- bound: `rows` rows; `late` also passes the index entries of the other new rows, as a claim does
-- params: phase, seen (snapshot of the scan's beginning), until (snapshot), rows
-- Of two lower bounds, PostgreSQL may start at the row comparison. So that includes the other one,
-- or the first page would read the index entries of the lane's whole history.
SELECT w.*,
       w.lane_seq >= h.trusted_from AND NOT pg_visible_in_snapshot(w.txid, s.seen)
       AND (w.lane_seq >= h.cursor OR w.lane_seq <@ (SELECT awa.in_memory(h.owed))
            OR NOT pg_visible_in_snapshot(w.txid, h.seen)) AS due
  FROM awa.lane_rows w,
       (SELECT seen, pg_snapshot_xmin(seen) AS txid
          FROM (SELECT CASE %(phase)s::text WHEN 'late' THEN h.seen
                            ELSE %(seen)s::text::pg_snapshot END) k(seen)) s
 WHERE w.lane_id = h.lane_id AND w.txid >= s.txid
   AND (w.txid, w.lane_seq) > (greatest(h.after_txid, s.txid),
                               CASE WHEN h.after_txid >= s.txid THEN h.after ELSE 0 END)
   AND w.txid < pg_snapshot_xmax(%(until)s::text::pg_snapshot)
   AND (%(phase)s::text <> 'late' OR w.lane_seq < h.cursor)
 ORDER BY w.txid, w.lane_seq
 LIMIT %(rows)s


-- name: walk_positions
-- Returns the pending rows, and in the phase `window` those from the lane's cursor on, up to the
-- last position before the scan. A cursor that passes a held flood during it thus changes nothing.
-- index: ready_entries (lane_id, lane_seq); the indexes of awa.behind_tombstones
-- params: phase, upto (position), rows
-- The lateral join keeps the order of the positions.
SELECT w.*, true AS due
  FROM (SELECT (h.owed + CASE %(phase)s::text WHEN 'owed' THEN int8multirange()
                              ELSE int8multirange(int8range(h.first_waiting, NULL)) END)
               * int8multirange(int8range(h.after + 1, NULL))) s(seqs),
       unnest(CASE WHEN lower(s.seqs) <= h.last_dead THEN awa.behind_tombstones(h.lane_id, s.seqs)
                   ELSE s.seqs END) span
 CROSS JOIN LATERAL (
       SELECT k.* FROM awa.lane_rows k
        WHERE k.lane_id = h.lane_id AND k.lane_seq >= lower(span)
          AND k.lane_seq <= least(upper(span) - 1, %(upto)s)
        ORDER BY k.lane_seq LIMIT %(rows)s) w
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
