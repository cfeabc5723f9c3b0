-- name: amend
-- Changes the tags or the maximum number of attempts of the selected jobs.
-- moves: available | scheduled | retryable -> the same
-- params: changes (see awa.amend_jobs)
SELECT r.*
  FROM jobs_to_change s
 CROSS JOIN LATERAL awa.amend_jobs(s.ids, s.lanes, s.seqs, s.slots, %(changes)s) r


-- name: unchanged_amend
-- Selects jobs that already have these values. Their items become noop.
-- params: changes (see awa.amend_jobs)
j.tags @> ARRAY(SELECT jsonb_array_elements_text(%(changes)s::jsonb -> 'with_tags'))
    AND NOT j.tags && ARRAY(SELECT jsonb_array_elements_text(%(changes)s::jsonb -> 'without_tags'))
    AND greatest(coalesce((%(changes)s::jsonb ->> 'max_attempts')::int, j.max_attempts),
                 j.attempt + 1) = j.max_attempts
