-- name: item_page
-- Returns a page of an operation's items, by job id, and the renames of an edit.
-- bound: limit rows, and the items of other outcomes that lie between them
-- params: id, outcome and reason (null: any), after (job id), limit
-- Of an edit's `before`, only the arguments are returned. The digests would confirm a guess.
SELECT i.operation_id, i.job_id, i.state, i.reason, i.error, i.processed_at,
       CASE WHEN NOT i.before ? 'args' THEN awa.shown_before(i.before)
            WHEN octet_length(i.before ->> 'args') <= 16384
                 THEN jsonb_build_object('args', i.before -> 'args')
            WHEN i.before IS NOT NULL THEN jsonb_build_object(
                'args', jsonb_build_object('_awa_omitted', 'too large to show')) END AS before,
       (SELECT o.spec -> 'rename' FROM awa.batch_operations o WHERE o.id = %(id)s) AS renames
  FROM awa.items_after(%(id)s, %(after)s, %(limit)s, %(outcome)s, %(reason)s) i
 ORDER BY i.job_id


-- name: item_page_with_jobs
-- Returns the items of {page} with the current state of their jobs, or nulls for deleted jobs. For
-- a rerun, these are the copies.
-- index: the indexes of {page}, then one look-up per job (views/find_job.sql)
-- params: the parameters of {page}
SELECT i.*, j.state AS job_state, j.queue AS job_queue, j.priority AS job_priority,
       j.attempt AS job_attempt, j.finalized_at AS job_finalized_at
  FROM ({page}) i
  LEFT JOIN LATERAL awa.find_job(coalesce((i.before -> 'copy_id')::bigint, i.job_id)) j ON true
 ORDER BY i.job_id


-- name: calls
-- Returns the kind and the arguments of those jobs that still exist.
-- index: one look-up per job (views/find_job.sql)
-- params: ids
SELECT j.id AS job_id, j.kind, unless_large(j.args, 64) AS args
  FROM unnest(%(ids)s::bigint[]) u(id), awa.find_job(u.id) j
