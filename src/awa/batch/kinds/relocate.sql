-- name: relocate
-- Gives the selected jobs another queue, another priority, or both.
-- moves: available | scheduled | retryable -> the same
-- params: to_queue and to_priority (null: unchanged)
SELECT r.*
  FROM jobs_to_change s
 CROSS JOIN LATERAL awa.relocate(s.ids, s.lanes, s.seqs, s.slots, %(to_queue)s::text,
                                 %(to_priority)s::int) r


-- name: unchanged_relocate
-- Selects jobs that already have this queue and priority. Their items become noop.
-- params: to_queue and to_priority (null: unchanged)
j.queue = coalesce(%(to_queue)s::text, j.queue)
    AND j.priority = coalesce(%(to_priority)s::int, j.priority)
