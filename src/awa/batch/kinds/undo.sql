-- name: undo
-- Restores the old values of the selected jobs, if they are as the operation left them.
-- moves: available | scheduled | retryable | waiting_external | failed | cancelled -> any of them
-- params: id (the undo), undo_of (that operation)
SELECT r.*
  FROM (SELECT rest FROM chunk WHERE cardinality(rest) > 0) unlocked
 CROSS JOIN awa.undo_last_attempts(%(undo_of)s, unlocked.rest) r
UNION ALL
SELECT r.*
  FROM jobs_to_change s, awa.undo_changes(%(undo_of)s, s.ids, s.lanes, s.seqs, s.slots, (
       SELECT spec @> '{{"also_ran": true}}' FROM awa.batch_operations WHERE id = %(id)s)) r
