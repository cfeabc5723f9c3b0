-- name: value_of_job
-- Returns the value that a rule's `per` has for the job j.
-- params: per
SELECT * FROM awa.rule_value(%(per)s, substr(%(per)s, 5), j.kind, j.tags, j.args, j.metadata)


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
-- Returns each `per` for which some of these jobs have a value, the most common first.
-- index: the indexes of awa.job_places
-- bound: one look-up per id, and `depth` levels of its small arguments and its metadata
-- params: ids, depth, limit
WITH RECURSIVE jobs AS MATERIALIZED (
    SELECT j.* FROM unnest(%(ids)s::bigint[]) given(id) CROSS JOIN LATERAL (
           SELECT x.id, x.tags, x.args, x.metadata FROM awa.job_places x
            WHERE x.id = given.id OFFSET 0) j
), parts AS (
    SELECT j.id, root.source, NULL AS path, root.part, 0 AS depth
      FROM jobs j CROSS JOIN LATERAL (VALUES
           ('arg:', CASE WHEN awa.args_are_small(j.args) THEN awa.readable_args(j.args) END),
           ('context:', j.metadata -> '_awa_context'),
           ('meta:', j.metadata - '_awa_context')) root(source, part)
    UNION ALL
    SELECT p.id, p.source, concat_ws('.', p.path, field.key), field.value, p.depth + 1
      FROM parts p, jsonb_each(p.part) field
     WHERE jsonb_typeof(p.part) = 'object' AND p.depth < %(depth)s
       AND (p.source <> 'arg:' OR strpos(field.key, '.') = 0)  -- arg: reads no key with a dot
)
SELECT k.name, max(k.id) AS job_id
  FROM (SELECT p.id, p.source || p.path AS name FROM parts p
         WHERE p.depth > 0 AND jsonb_typeof(p.part) IN ('string', 'number')
        UNION ALL
        SELECT j.id, 'tag:' || split_part(tag, ':', 1) FROM jobs j, unnest(j.tags) tag
         WHERE tag ~ '^[^:]+:.') k
 GROUP BY k.name ORDER BY count(*) DESC, k.name LIMIT %(limit)s
