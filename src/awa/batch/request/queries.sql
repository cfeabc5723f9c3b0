-- name: plan_secret
-- Returns the key that signs plan tokens (null: the role can't read it), and the database's time.
SELECT awa.plan_key() AS secret, clock_timestamp() AS now


-- name: preview_counts
-- Counts the eligible jobs, and those that need no change, in total and by queue, kind, state and
-- priority. The jobs that an undo can't restore are counted by their reason, {why_not}.
-- index: the indexes of {jobs}: awa.waiting_jobs to find jobs by their ids, awa.waiting_backlog to
--        walk through all
-- bound: the backlog
-- params: the parameters of the filter and of the kind
WITH g AS MATERIALIZED (
    SELECT j.queue, j.kind, j.state, j.priority, {why_not} AS why, count(*) AS jobs,
           count(*) FILTER (WHERE {unchanged}) AS noop
      FROM (SELECT * FROM {jobs} j WHERE {filter} OFFSET 0) j
     GROUP BY 1, 2, 3, 4, 5
)
SELECT CASE WHEN grouping(g.queue) = 0 THEN 'queue' WHEN grouping(g.kind) = 0 THEN 'kind'
            WHEN grouping(g.state) = 0 THEN 'state' WHEN grouping(g.priority) = 0 THEN 'priority'
            ELSE 'all' END AS dimension,
       coalesce(g.queue, g.kind, g.state, g.priority::text, '') AS value,
       coalesce(sum(g.jobs), 0)::bigint AS jobs, coalesce(sum(g.noop), 0)::bigint AS noop
  FROM g WHERE g.why IS NULL
 GROUP BY GROUPING SETS ((), (g.queue), (g.kind), (g.state), (g.priority))
UNION ALL
SELECT 'why', g.why, sum(g.jobs)::bigint, 0 FROM g WHERE g.why IS NOT NULL GROUP BY g.why
 ORDER BY dimension, jobs DESC, value

-- name: among
-- Returns the rows of {jobs} with the given ids.
-- params: among (a multirange)
(SELECT * FROM {jobs} a WHERE a.id <@ (SELECT %(among)s::int8multirange))


-- name: since_failing
-- The time at which job `j` began to fail. A later attempt doesn't take it out of a selection.
coalesce((j.errors -> 0 ->> 'at')::timestamptz, j.finalized_at, j.ready_at)


-- name: since_state
-- The time at which job `j` entered its state.
CASE j.state WHEN 'available' THEN j.run_at ELSE coalesce(j.finalized_at, j.ready_at) END


-- name: sample
-- Returns the first eligible jobs by id, with their arguments.
-- index: the indexes of {jobs}
-- bound: the backlog; returns `limit` rows
-- params: limit, and the parameters of the filter
SELECT k.id, k.kind, k.queue, k.state, k.priority, unless_large(k.args, 64) AS args
  FROM (SELECT j.id, j.kind, j.queue, j.state, j.priority, j.args FROM {jobs} j WHERE {filter}
         ORDER BY j.id LIMIT %(limit)s) k
 ORDER BY k.id


-- name: sample_edited
-- As sample, with the arguments after an edit: null if it can't be applied, as to a workflow whose
-- journal would no longer fit.
-- params: the parameters of sample and {new_args}
SELECT k.id, k.kind, k.queue, k.state, k.priority, unless_large(k.args, 64) AS args,
       unless_large(k.new_args, 64) AS new_args
  FROM (SELECT j.*, CASE WHEN (j.metadata ? '_awa_awaits' OR (j.metadata ? '_awa_workflow') IS TRUE
                               AND cardinality(awa.with_journal(ARRAY[j.id])) > 0)
                              AND NOT awa.keeps_journal(j.id, j.kind, j.args, %(edits)s) THEN NULL
                         ELSE {new_args} END AS new_args
          FROM (SELECT j.id, j.kind, j.queue, j.state, j.priority, j.args, j.metadata FROM {jobs} j
                 WHERE {filter} ORDER BY j.id LIMIT %(limit)s) j OFFSET 0) k
 ORDER BY k.id


-- name: walk_once
-- Makes the following statements join by hashing, because the planner has no statistics for new
-- items.
SELECT set_config('enable_nestloop', 'off', true)


-- name: any_workflows
-- Returns whether any workflow has a journal.
-- index: workflow_steps primary key
SELECT (SELECT min(s.id) FROM awa.workflow_steps s) IS NOT NULL AS has_workflows
