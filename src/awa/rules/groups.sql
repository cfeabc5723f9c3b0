-- name: value_of_job
-- Returns the value that a rule's `per` has for the job j.
-- params: per
SELECT * FROM awa.rule_value(%(per)s, substr(%(per)s, 5), j.kind, j.tags, j.args, j.metadata)


-- name: cost_of_job
-- Returns the number that the job j has for a rule's `cost`, or null.
-- params: cost
SELECT awa.stated_cost(%(cost)s, j.tags, j.args, j.metadata)


-- name: has_cost
-- As value_of_job, with one value for all jobs that have a number for the `cost` in `per`.
-- params: per
SELECT '' WHERE awa.stated_cost(%(per)s, j.tags, j.args, j.metadata) IS NOT NULL


-- name: costs
-- Returns the cost of the matches, how many cost more than the quota, and the periods that the
-- value with the highest cost needs. See core/query/finding/matches.py.
-- bound: the bound of {matches}
-- params: quota, and the parameters of {matches}
SELECT least(sum(g.total), 1e300)::float8 AS total, sum(g.above_quota)::bigint AS above_quota,
       ceil(max(g.charged) / %(quota)s::numeric)::bigint AS periods,
       sum(g.jobs)::bigint AS population
  FROM (SELECT sum(m.weight) AS jobs, sum(m.weight::numeric * job.cost) AS total,
               sum(m.weight::numeric * least(job.cost, %(quota)s::numeric)) AS charged,
               coalesce(sum(m.weight) FILTER (WHERE job.cost > %(quota)s::numeric), 0)
                   AS above_quota
          FROM ({matches} OFFSET 0) m, coalesce(m.cost, 1) job(cost) GROUP BY m.value) g
HAVING count(*) > 0


-- name: groups
-- Returns the jobs without a value, with some of their ids, and then the values with the most jobs.
-- See core/query/finding/matches.py.
-- bound: the bound of {matches}; returns groups_max rows
-- params: groups_max, max_chars (of a value), examples_max, and the parameters of {matches}
SELECT left(g.value, %(max_chars)s) AS value, length(g.value) > %(max_chars)s AS is_cut,
       awa.value_key(g.value) AS value_key, g.jobs, g.job_id, g.examples, g.population
  FROM (SELECT m.value, sum(m.weight)::bigint AS jobs, max(m.id) AS job_id,
               (array_agg(m.id ORDER BY hashint8(m.id))
                    FILTER (WHERE m.value IS NULL))[:%(examples_max)s] AS examples,
               (sum(sum(m.weight)) OVER ())::bigint AS population
          FROM ({matches} OFFSET 0) m GROUP BY m.value
         ORDER BY m.value IS NOT NULL, jobs DESC, m.value LIMIT %(groups_max)s) g
 ORDER BY g.value IS NOT NULL, g.jobs DESC, g.value


-- name: keys
-- Returns each `per` for which some of these jobs have a value, the most common first, and whether
-- it is similar to the given one.
-- bound: the bound of awa.keys_of_jobs
-- params: ids, per, limit
SELECT k.name, k.job_id, awa.is_similar_key(%(per)s, k.name) AS is_similar
  FROM (SELECT * FROM awa.keys_of_jobs(%(ids)s::bigint[])
         ORDER BY jobs DESC, name LIMIT %(limit)s) k
 ORDER BY k.jobs DESC, k.name


-- name: with_value
-- Returns a row if there are matches. See core/query/finding/matches.py.
-- bound: the bound of {matches}
SELECT sum(m.weight)::bigint AS population FROM ({matches}) m HAVING count(*) > 0
