-- name: by_idempotency_key
-- Returns the operation with this idempotency key, and whether it is the same request.
-- index: batch_operations (idempotency_key)
-- params: idempotency_key, op_kind, filter, spec, continues
SELECT id, op_kind = %(op_kind)s AND filter = awa.short_filter(%(filter)s::jsonb)
           AND spec = %(spec)s::jsonb AND continues IS NOT DISTINCT FROM %(continues)s::uuid AS same
  FROM awa.batch_operations
 WHERE idempotency_key = %(idempotency_key)s


-- name: submit
-- Stores an operation and its first event.
-- index: batch_operations (idempotency_key)
-- params: op_kind, filter, spec, actor (null: the database's session_user), reason, priority,
--         max_rows_per_second, idempotency_key, not_before, max_jobs, undo_of, trial (null: none);
--         hold_jobs (null: the kind decides); overtakes (ids); continues and first_operation (null:
--         it is no continuation); new_id and submitted_at, which the parts of a fleet's operation
--         share (or null); previewed, unchecked and previewed_at (null: it has no preview)
-- Returns no row if the id or the idempotency key was used before.
WITH submitted AS (
    INSERT INTO awa.batch_operations
           (op_kind, filter, spec, submitted_by, reason, priority, max_rows_per_second,
            idempotency_key, not_before, max_jobs, undo_of, hold_jobs, hold_is_default, trial,
            continues, first_operation, id, submitted_at, previewed, unchecked, previewed_at)
    VALUES (%(op_kind)s, %(filter)s, %(spec)s, coalesce(%(actor)s::text, session_user), %(reason)s,
            %(priority)s,
            %(max_rows_per_second)s, %(idempotency_key)s, %(not_before)s, %(max_jobs)s, %(undo_of)s,
            coalesce(%(hold_jobs)s::boolean, awa.holds_by_default(
                %(op_kind)s, %(spec)s::jsonb, %(undo_of)s::uuid, %(max_jobs)s::bigint)),
            %(hold_jobs)s::boolean IS NULL,
            %(trial)s::jsonb, %(continues)s, %(first_operation)s,
            coalesce(%(new_id)s::uuid, gen_random_uuid()),
            coalesce(%(submitted_at)s::timestamptz, clock_timestamp()),
            %(previewed)s, nullif(%(unchecked)s::bigint, 0), %(previewed_at)s)
    ON CONFLICT DO NOTHING
    RETURNING id, submitted_by, reason, hold_jobs
), noted AS (
    INSERT INTO awa.batch_operation_events (operation_id, actor, to_state, reason)
    SELECT id, submitted_by, 'pending', reason FROM submitted
), overtaken AS (
    INSERT INTO awa.overtaken_operations (operation_id, overtaken_id)
    SELECT DISTINCT id, unnest(%(overtakes)s::uuid[]) FROM submitted
)
SELECT id, hold_jobs, EXISTS (SELECT FROM awa.approval_policy()) AS has_policy FROM submitted


-- name: confirm_jobs
-- Stores the matching jobs within a preview's bound as the confirmed jobs of a pending operation.
-- Returns their counts as request/preview_counts does, and how many of them have run since.
-- {claimed} returns the ids of jobs that may be prefetched. It needs the same snapshot, or a job
-- that a worker claims in between would be in neither.
-- index: the indexes of {jobs}
-- bound: reads {jobs}, and writes a row for each block of ids
-- params: operation; last_id, last_at and counted_at (null: no bound); needs_failure (whether only
--         jobs that have failed can match); the parameters of the filter and of the kind
WITH parts AS MATERIALIZED (
    SELECT (j.id > %(last_id)s::bigint AND r.has_run IS NOT TRUE
            OR {since} > %(last_at)s::timestamptz
            OR %(needs_failure)s AND (j.errors -> 0 ->> 'at')::timestamptz > %(counted_at)s)
               IS TRUE AS is_later,
           j.id >> 12 AS block, j.queue, j.kind, j.state, r.has_run, count(*) AS jobs,
           count(*) FILTER (WHERE {unchanged}) AS noop,
           range_agg(int8range(j.id, j.id + 1)) AS ids
      FROM {jobs} j, LATERAL (SELECT {has_run}) r(has_run)
     WHERE {filter}
     GROUP BY 1, 2, 3, 4, 5, 6
), stored AS (
    INSERT INTO awa.confirmed_jobs (operation_id, block, ids)
    SELECT %(operation)s, p.block, range_agg(p.ids) FROM parts p WHERE NOT p.is_later GROUP BY 2
), noted AS (
    UPDATE awa.batch_operations o
       SET (confirmed, arrived_later) = (
           SELECT coalesce(sum(p.jobs) FILTER (WHERE NOT p.is_later), 0),
                  coalesce(sum(p.jobs) FILTER (WHERE p.is_later), 0) FROM parts p)
     WHERE o.id = %(operation)s
)
SELECT CASE WHEN grouping(p.queue) = 0 THEN 'queue' WHEN grouping(p.kind) = 0 THEN 'kind'
            WHEN grouping(p.state) = 0 THEN 'state' ELSE 'all' END AS dimension,
       coalesce(p.queue, p.kind, p.state, '') AS value, coalesce(sum(p.jobs), 0)::bigint AS jobs,
       coalesce(sum(p.noop), 0)::bigint AS noop,
       coalesce(sum(p.jobs) FILTER (WHERE p.has_run), 0)::bigint AS jobs_run,
       coalesce(sum(p.noop) FILTER (WHERE p.has_run), 0)::bigint AS noop_run,
       ({claimed})::text AS claimed,
       EXISTS (SELECT FROM awa.rules hold WHERE hold.id = %(operation)s
                  AND hold.begins_at IS NOT NULL) AS has_provisional_hold
  FROM parts p
 WHERE NOT p.is_later
 GROUP BY GROUPING SETS ((), (p.queue), (p.kind), (p.state))
 ORDER BY dimension, jobs DESC, value


-- name: confirm_claimed
-- Adds jobs to the confirmed jobs of a pending operation, unless that needs an approval or would
-- then exceed the limit of the approval policy.
-- index: batch_operations and confirmed_jobs primary keys
-- bound: the given jobs
-- params: operation, ids (a multirange)
WITH jobs AS MATERIALIZED (
    SELECT id FROM unnest(%(ids)s::int8multirange) span,
                   generate_series(lower(span), upper(span) - 1) id
), noted AS (
    UPDATE awa.batch_operations o SET confirmed = o.confirmed + added.jobs
      FROM (SELECT count(*) AS jobs FROM jobs) added
     WHERE o.id = %(operation)s
       AND (o.approval ->> 'state' = 'not_needed'
            AND o.confirmed + added.jobs <= (o.approval ->> 'limit')::bigint) IS NOT FALSE
    RETURNING o.id
)
INSERT INTO awa.confirmed_jobs AS c (operation_id, block, ids)
SELECT noted.id, jobs.id >> 12, range_agg(int8range(jobs.id, jobs.id + 1))
  FROM noted, jobs GROUP BY 1, 2
    ON CONFLICT (operation_id, block) DO UPDATE SET ids = c.ids + excluded.ids


-- name: has_run
-- True for a job `j` that existed at a preview, and that a worker has handed back since: it has a
-- new error or waits again, and no operation has changed it.
-- index: batch_operation_blocks primary key
-- bound: the operations, and the items of those that have run since the preview
-- params: counted_at
CASE WHEN j.created_at <= %(counted_at)s::timestamptz
          AND greatest((j.errors -> -1 ->> 'at')::timestamptz,
                       CASE j.state WHEN 'available' THEN j.run_at ELSE j.ready_at END)
              > %(counted_at)s
     THEN (j.id <@ (SELECT range_agg(int8range(i.job_id, i.job_id + 1))
                      FROM awa.batch_operation_items i
                     WHERE i.operation_id = ANY (ARRAY(
                               SELECT o.id FROM awa.batch_operations o
                                WHERE o.updated_at > %(counted_at)s))
                       AND i.state = 'processed' AND i.processed_at > %(counted_at)s)) IS NOT TRUE END


-- name: note_parts
-- Records the databases of an operation, if this database has a part of it.
-- params: id, databases, left_out, max_jobs
INSERT INTO awa.fleet_operations
SELECT o.id, %(databases)s::text[], %(left_out)s::text[], %(max_jobs)s::bigint
  FROM awa.batch_operations o WHERE o.id = %(id)s
ON CONFLICT (operation_id)
DO UPDATE SET databases = excluded.databases, left_out = excluded.left_out


-- name: announce_skips
-- Stores the matching jobs to which a case applies, unless they have an earlier reason.
-- index: the indexes of {jobs}; announced_skips and unique_keys primary keys
-- bound: the matching jobs
-- params: operation, skip (the reason), and the parameters of the filter and of the kind
WITH judged AS MATERIALIZED (
    SELECT j.id, {condition} AS is_skipped, nullif(n.queue, j.queue) AS new_queue,
           CASE WHEN %(skip)s::text = 'unique_conflict' THEN awa.wanted_key(
               j.id, j.state, j.queue, j.kind, j.args, n.state, n.queue, n.kind, n.args) END AS key
      FROM (SELECT * FROM {jobs} j
             WHERE {filter} AND {hint} AND (j.id <@ (
                       SELECT range_agg(int8range(s.job_id, s.job_id + 1))
                         FROM awa.announced_skips s WHERE s.operation_id = %(operation)s)) IS NOT TRUE
            OFFSET 0) j
     CROSS JOIN LATERAL (SELECT {after}) n
), stored AS (
    INSERT INTO awa.announced_skips (operation_id, job_id, reason, detail)
    SELECT %(operation)s, k.id, %(skip)s::text,
           (SELECT c.detail FROM awa.key_conflict(k.id, coalesce(u.job_id, k.first), k.new_queue) c
             WHERE k.key IS NOT NULL)
      FROM (SELECT *, min(id) OVER (PARTITION BY key) AS first FROM judged
             WHERE is_skipped OR key IS NOT NULL) k
      LEFT JOIN awa.unique_keys u ON u.key = k.key
     WHERE k.is_skipped
    RETURNING 1
)
SELECT count(*) AS jobs FROM stored


-- name: announce_unrestorable
-- Stores the jobs that an undo can't restore now, but perhaps could later.
-- index: the indexes of {jobs}, and of awa.running_jobs
-- bound: the changed jobs
-- params: operation, and the parameters of {jobs}
WITH stored AS (
    INSERT INTO awa.announced_skips (operation_id, job_id, reason)
    SELECT %(operation)s, j.id, CASE j.why WHEN 'not_waiting' THEN 'claimed' ELSE j.why END
      FROM {jobs} j
     WHERE j.why = 'unique_conflict'
        OR j.why = 'not_waiting' AND j.id IN (SELECT r.id FROM awa.running_jobs r)
    RETURNING 1
)
SELECT count(*) AS jobs FROM stored
