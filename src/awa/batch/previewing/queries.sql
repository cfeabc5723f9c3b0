-- name: preview_ineligible
-- Counts the matching jobs that aren't eligible, by state.
-- index: that of awa.jobs
-- bound: all jobs stored; the caller sets a short statement timeout
-- params: eligible (states), letters (whether the kind changes dead letters), and those of the
--         filter
SELECT CASE WHEN j.state = ANY (%(eligible)s::text[]) AND NOT %(letters)s THEN 'dead_letter'
            ELSE j.state END AS state, count(*) AS jobs
  FROM awa.jobs j
 WHERE {filter} AND (j.state <> ALL (%(eligible)s::text[]) OR j.state = 'failed'
           AND %(letters)s <> EXISTS (SELECT FROM awa.dlq_entries q WHERE q.job_id = j.id))
 GROUP BY j.state
 ORDER BY j.state


-- name: policy_for_cancel
-- Returns why the policy requires an approval of every cancellation, or null.
SELECT awa.approval_reason('cancel', NULL, NULL, NULL)
