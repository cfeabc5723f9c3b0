-- name: note_results
-- Adds their notes to the results that this transaction has stored.
-- index: job_results (job_id)
-- bound: the given rows
-- params: ids, notes
UPDATE awa.job_results r SET notes = u.notes
  FROM unnest(%(ids)b::bigint[], %(notes)s::text[]) u(id, notes)
 WHERE r.job_id = u.id AND r.job_id = ANY (%(ids)b::bigint[])


-- name: result_notes
-- Returns the notes of a job's result, or null.
-- index: job_results (job_id)
-- params: id
SELECT (SELECT notes FROM awa.job_results r WHERE r.job_id = %(id)s LIMIT 1) AS notes
