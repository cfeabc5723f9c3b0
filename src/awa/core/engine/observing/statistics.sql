-- name: activity_answered
-- Returns jobs that continued after a callback, by queue and kind. They have no closures.
-- index: callbacks (applied_at)
-- bound: the callbacks of the interval
-- params: since (null: from the beginning), until
WITH outcomes AS MATERIALIZED (
    SELECT c.queue, c.kind, CASE c.led_to WHEN 'retryable' THEN 'retried'
           WHEN 'available' THEN 'returned' ELSE c.led_to END AS outcome
      FROM awa.callbacks c
     WHERE c.applied_at IS NOT NULL AND c.led_to IS NOT NULL AND c.applied_at <= %(until)s
       AND c.applied_at > coalesce(%(since)s::timestamptz, '-infinity')
)
SELECT g.current_slot AS slot, k.* FROM awa.ring g CROSS JOIN (
    SELECT a.queue, a.outcome, count(*) AS jobs, NULL::text AS kind, NULL::float8 AS weight
      FROM outcomes a GROUP BY a.queue, a.outcome
    UNION ALL
    SELECT a.queue, a.outcome, NULL, a.kind, count(*)::float8 FROM outcomes a
     GROUP BY a.queue, a.outcome, a.kind) k


-- name: activity_arrived
-- Returns by queue the number of jobs that entered lanes since a position, or that have an earlier
-- position and were committed after the snapshot `seen`. Each row has this statement's snapshot.
-- index: ready_entries (lane_id, lane_seq) and (lane_id, txid, lane_seq)
-- bound: the jobs that arrived since, and the jobs of `recent` earlier transactions; two probes per
--        used lane and partition, and one more for each older transaction that has ended since
-- params: after_position, upto_position, seen (null: unknown), recent
-- Counts new jobs, and those that have just become due or been admitted by their concurrency key.
-- Jobs that an operator moves are left out, because they say nothing about the rate to expect.
-- So are those in a turn lane, which were counted before a rule held them.
WITH unseen AS MATERIALIZED (
    SELECT x AS txid, x::text::bigint + %(recent)s >= pg_snapshot_xmax(s)::text::bigint AS is_recent
      FROM CAST(%(seen)s::text AS pg_snapshot) s, pg_snapshot_xip(s) x
     WHERE pg_visible_in_snapshot(x, pg_current_snapshot())
), spans AS MATERIALIZED (
    SELECT coalesce(min(u.txid), pg_snapshot_xmax(%(seen)s::text::pg_snapshot)) AS first,
           pg_snapshot_xmax(pg_current_snapshot()) AS last
      FROM unseen u WHERE u.is_recent
    UNION ALL
    SELECT u.txid, u.txid FROM unseen u WHERE NOT u.is_recent
)
SELECT l.queue, sum(k.jobs)::bigint AS jobs, pg_current_snapshot()::text AS seen
  FROM (SELECT * FROM awa.lanes WHERE lane_id = ANY (ARRAY(SELECT awa.used_lanes()))
                                  AND copy <> awa.turn_copy()) l
 CROSS JOIN LATERAL (
       SELECT count(*) AS jobs
         FROM ((SELECT r.lane_seq, r.job_id, r.concurrency_key, r.run_at, r.ready_at
                  FROM awa.ready_entries r
                 WHERE r.lane_id = l.lane_id AND r.lane_seq > %(after_position)s
                   AND r.lane_seq <= %(upto_position)s OFFSET 0)
               UNION ALL
               SELECT r.* FROM spans s CROSS JOIN LATERAL (
                      SELECT e.lane_seq, e.job_id, e.concurrency_key, e.run_at, e.ready_at
                        FROM awa.ready_entries e
                       WHERE e.lane_id = l.lane_id AND e.txid BETWEEN s.first AND s.last
                         AND e.lane_seq <= %(after_position)s
                         AND NOT pg_visible_in_snapshot(e.txid, %(seen)s::text::pg_snapshot)
                       -- The order keeps the planner from reading the whole lane by position.
                       ORDER BY e.txid OFFSET 0) r
                WHERE r.lane_seq >= (SELECT g.trusted_from FROM awa.ring g)) r
        WHERE r.lane_seq = r.job_id OR r.concurrency_key IS NOT NULL
           OR r.run_at > r.ready_at - interval '1 minute') k
 GROUP BY l.queue
HAVING sum(k.jobs) > 0


-- name: activity_begin
-- Locks the statistics, and returns the start and end of the interval to record. Before the first
-- interval, `began` is the start of the first runtime.
-- bound: one row, the length of one table per slot, and the first time all runtimes
-- params: lag_s (attempts that ended less than this ago may not be committed yet), now (null: the
--         database's clock)
SELECT s.until AS since, s.last_position, s.blocks, s.seen::text AS last_seen,
       pg_current_snapshot()::text AS seen,
       coalesce(%(now)s::timestamptz, clock_timestamp()) - make_interval(secs => %(lag_s)s)
           AS until,
       (SELECT CASE WHEN p.is_called THEN p.last_value ELSE 0 END
          FROM awa.job_positions p) AS position,
       awa.closure_lengths() AS lengths,
       CASE WHEN s.until IS NULL THEN (SELECT min(r.started_at) FROM awa.runtimes r) END AS began
  FROM awa.activity_state s WHERE s.one FOR UPDATE


-- name: activity_end
-- Stores the end of the recorded interval, and deletes old statistics. Also deletes statistics of
-- the future, which were stored before the clock was set back.
-- index: activity (at)
-- bound: the statistics that have expired since the last run
-- params: until, last_position, seen, blocks, keep_s
WITH old AS (
    DELETE FROM awa.activity a
     -- With two ends for each range, a generic plan uses the index too.
     WHERE (a.at > '-infinity'
            AND a.at < %(until)s::timestamptz - make_interval(secs => %(keep_s)s))
        OR (a.at > %(until)s::timestamptz + interval '1 minute' AND a.at < 'infinity')
)
UPDATE awa.activity_state s SET until = %(until)s, last_position = %(last_position)s,
    seen = %(seen)s::text::pg_snapshot, blocks = %(blocks)s WHERE s.one


-- name: activity_forget_slots
-- Deletes the totals of truncated slots.
-- bound: the queues, kinds and outcomes of the slots
-- params: slots
DELETE FROM awa.activity_totals t WHERE t.slot = ANY (%(slots)s::smallint[])


-- name: activity_note
-- Stores the statistics of an interval.
-- params: at, seconds, notes (a JSON list of objects with the other columns)
INSERT INTO awa.activity (at, scope, name, seconds, arrived, started, completed, failed, retried,
                          cancelled, other, pickup, run, run_ms)
SELECT %(at)s, n.scope, n.name, %(seconds)s, n.arrived, n.started, n.completed, n.failed, n.retried,
       n.cancelled, n.other, n.pickup, n.run, n.run_ms
  FROM jsonb_to_recordset(%(notes)s::jsonb) n(
       scope text, name text, arrived bigint, started bigint, completed bigint, failed bigint,
       retried bigint, cancelled bigint,
       other bigint, pickup bigint[], run bigint[], run_ms float8)
ON CONFLICT (scope, at, name) DO NOTHING


-- name: activity_totals
-- Adds ended jobs to the totals of their slot.
-- bound: the queues, kinds and outcomes of these jobs
-- params: totals (a JSON list of objects with the columns)
INSERT INTO awa.activity_totals AS t (slot, scope, name, outcome, jobs)
SELECT n.slot, n.scope, n.name, n.outcome::awa.attempt_outcome, n.jobs
  FROM jsonb_to_recordset(%(totals)s::jsonb) n(slot smallint, scope text, name text, outcome text,
                                               jobs bigint)
ON CONFLICT (slot, scope, name, outcome) DO UPDATE SET jobs = t.jobs + excluded.jobs


-- name: activity_age
-- Returns the age of the newest statistics, and how many seconds of the last minute are covered.
-- index: activity primary key (scope, at, name)
-- bound: the statistics of this period
-- params: since_s
SELECT (SELECT extract(epoch FROM clock_timestamp() - s.until)::float8
          FROM awa.activity_state s) AS age_s,
       (SELECT sum(a.seconds)::float8 FROM awa.activity a
         WHERE a.scope = 'all'
           AND a.at > statement_timestamp() - make_interval(secs => %(since_s)s)) AS seconds


-- name: activity_histograms
-- Returns histograms of waiting and run times, by name.
-- index: activity primary key (scope, at, name)
-- bound: the statistics of this period
-- params: scope, names (null: all), since_s
SELECT k.name, array_agg(k.pickup ORDER BY k.bucket) AS pickup,
       array_agg(k.run ORDER BY k.bucket) AS run
  FROM (SELECT a.name, h.bucket, sum(h.pickup)::bigint AS pickup, sum(h.run)::bigint AS run
          FROM awa.activity a
         CROSS JOIN LATERAL unnest(a.pickup, a.run) WITH ORDINALITY h(pickup, run, bucket)
         WHERE a.scope = %(scope)s
           AND a.at > statement_timestamp() - make_interval(secs => %(since_s)s)
           AND (%(names)b::text[] IS NULL OR a.name = ANY (%(names)b::text[]))
         GROUP BY a.name, h.bucket) k
 GROUP BY k.name


-- name: activity_series
-- Returns the statistics of the last seconds, oldest first.
-- index: activity primary key (scope, at, name)
-- bound: the statistics of this period
-- params: scope, name, since_s
-- A queue or kind has no row for an interval in which it was idle, but the interval still counts.
SELECT date_trunc('minute', i.at - make_interval(secs => i.seconds / 2)) AS minute, i.seconds,
       a.arrived, a.started, a.completed, a.failed, a.retried, a.cancelled, a.pickup
  FROM awa.activity i
  LEFT JOIN awa.activity a ON a.scope = %(scope)s AND a.at = i.at AND a.name = %(name)s
 WHERE i.scope = 'all' AND i.at > statement_timestamp() - make_interval(secs => %(since_s)s)
 ORDER BY i.at


-- name: activity_sums
-- Returns the sums of the last seconds, by name.
-- index: activity primary key (scope, at, name)
-- bound: the statistics of this period
-- params: scope, names (null: all), since_s
SELECT a.name, sum(a.arrived)::bigint AS arrived, sum(a.started)::bigint AS started,
       sum(a.completed)::bigint AS completed,
       sum(a.failed)::bigint AS failed, sum(a.retried)::bigint AS retried,
       sum(a.cancelled)::bigint AS cancelled
  FROM awa.activity a
 WHERE a.scope = %(scope)s AND a.at > statement_timestamp() - make_interval(secs => %(since_s)s)
   AND (%(names)b::text[] IS NULL OR a.name = ANY (%(names)b::text[]))
 GROUP BY a.name
