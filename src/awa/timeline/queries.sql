-- name: list
-- Returns events, newest first.
-- index: events (at, id), or events_without_jobs
-- bound: the events of the period that the other conditions skip, and max_rows
-- params: since, until, actor, queue, action, subject (null: any); before_at and before_id (null:
--         from the newest); with_jobs; max_rows
SELECT e.id, e.at, e.actor, e.login, e.action, e.subject, e.queues, e.reason, e.details
  FROM awa.events e
 WHERE e.at >= coalesce(%(since)s::timestamptz, '-infinity')
   AND e.at < coalesce(%(until)s::timestamptz, 'infinity')
   AND (e.at, e.id) < (coalesce(%(before_at)s::timestamptz, 'infinity'),
                       coalesce(%(before_id)s::bigint, 0))
   AND (%(actor)s::text IS NULL OR %(actor)s IN (e.actor, e.login))
   AND (%(queue)s::text IS NULL OR %(queue)s = ANY (e.queues)
        OR e.details #>> '{spec,queue}' = %(queue)s)
   AND (%(action)s::text IS NULL OR %(action)s IN (e.action, split_part(e.action, '.', 1)))
   AND (%(subject)s::text IS NULL OR e.subject = %(subject)s
        OR (split_part(e.action, '.', 1) IN ('operation', 'rule')
            AND starts_with(e.subject, %(subject)s)))
   AND (%(with_jobs)s OR NOT starts_with(e.action, 'job.'))
 ORDER BY e.at DESC, e.id DESC
 LIMIT %(max_rows)s

-- name: marks
-- Returns the first events of each slice of time, without the events of single jobs.
-- index: events_without_jobs
-- bound: max_rows for each slice, and the slice's events of other queues
-- params: starts and ends (of the slices); queue (null: any); max_rows
SELECT e.*
  FROM unnest(%(starts)s::timestamptz[], %(ends)s::timestamptz[]) AS slice (since, until)
 CROSS JOIN LATERAL (
       SELECT e.id, e.at, e.actor, e.login, e.action, e.subject, e.queues, e.reason, e.details
         FROM awa.events e
        WHERE e.at >= slice.since AND e.at < slice.until
          AND NOT starts_with(e.action, 'job.')
          -- An event without queues may affect every queue.
          AND (%(queue)s::text IS NULL OR e.queues IS NULL OR %(queue)s = ANY (e.queues)
               OR e.details #>> '{spec,queue}' = %(queue)s)
        ORDER BY e.at, e.id
        LIMIT %(max_rows)s) e
 ORDER BY e.at DESC, e.id DESC
