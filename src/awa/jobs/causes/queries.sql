-- name: groups
-- Returns the number of matching jobs for each value. See core/query/finding/matches.py.
-- bound: the bound of {matches}; returns groups_max + 1 rows, whose values have short_chars each
--        once the values of larger groups have max_bytes in all
-- params: groups_max, short_chars, max_bytes, and the parameters of {matches}
-- Jobs are first grouped by a cheap `key`, so that {values} is evaluated once for each key. A long
-- value is an array of its digest, its start, and whether that is cut off. `job_id` is one of the
-- jobs with a tag or an argument.
WITH keys AS MATERIALIZED (
    SELECT m.key, sum(m.weight) AS jobs, count(*) AS hits, max(m.job_id) AS job_id
      FROM ({matches}) m GROUP BY m.key
), groups AS (
    SELECT to_jsonb(v.value) AS value, sum(k.jobs)::bigint AS jobs, max(k.job_id) AS job_id
      FROM keys k LEFT JOIN LATERAL ({values}) v(value) ON true
     GROUP BY v.value LIMIT %(groups_max)s + 1
), sized AS (
    SELECT g.*, sum(octet_length(g.value ->> 1)) OVER largest_first <= %(max_bytes)s AS fits
      FROM groups g
    WINDOW largest_first AS (ORDER BY g.jobs DESC, (g.value ->> 1) COLLATE "C"
                             ROWS UNBOUNDED PRECEDING)
)
SELECT CASE WHEN s.fits OR jsonb_typeof(s.value) <> 'array' THEN s.value
            WHEN s.value IS NOT NULL
            THEN jsonb_build_array(s.value -> 0, left(s.value ->> 1, %(short_chars)s), true)
            END AS value,
       s.jobs, s.job_id, (SELECT sum(jobs)::bigint FROM keys) AS population,
       (SELECT sum(hits)::bigint FROM keys) AS sampled
  FROM sized s


-- name: attempts
-- Returns a random choice of the {matches} whose attempt ended in a period, with what they may have
-- in common. `jobs` is the number of all in the period. Without any, there is one row with no id.
-- bound: the bound of {matches}; returns rows_max rows, with args_max_bytes of arguments
-- params: since, until (null: open), rows_max, args_max_bytes, one_args_max_bytes, block_ids (of
--         sampled jobs, only one in so many ids is kept), kinds, queues and quotas (null: any kind;
--         otherwise the rows are divided among these pairs in these proportions), scope_max_bytes
-- `context` has the values of the job's scope, or its whole context if it declares none.
-- `release` ran the attempt, and `last_release` the job's last one. `also_failed_on` has the other
-- releases on which the job has failed with the same cause, at any time.
-- The smallest draws are a weighted sample without replacement (Efraimidis and Spirakis).
WITH matches AS MATERIALIZED (
    SELECT m.*, coalesce(m.completed_at, (m.failure ->> 'at')::timestamptz) AS at
      FROM ({matches} OFFSET 0) m WHERE m.completed_at IS NOT NULL OR m.failure IS NOT NULL
), recent AS MATERIALIZED (
    SELECT m.*, -ln((hashint8(m.id) + 2147483649::float8) / 4294967297) / m.weight AS draw
      FROM matches m
     WHERE m.at <@ tstzrange(%(since)s::timestamptz, %(until)s::timestamptz)
), one_per_block AS (
    SELECT DISTINCT ON (block) r.*,
           CASE WHEN r.weight > 1 THEN -(r.id / %(block_ids)s) - 1 ELSE r.id END AS block
      FROM recent r ORDER BY block, r.draw
), picked AS MATERIALIZED (
    SELECT a.*, CASE WHEN q.quota IS NULL THEN a.draw ELSE row_number() OVER (
               PARTITION BY a.kind, a.queue ORDER BY a.draw) / q.quota::float8 END AS turn
      FROM one_per_block a
      LEFT JOIN unnest(%(kinds)b::text[], %(queues)b::text[], %(quotas)b::int[])
           q(kind, queue, quota) ON q.kind = a.kind AND q.queue = a.queue
     WHERE %(kinds)b::text[] IS NULL OR q.quota IS NOT NULL
     ORDER BY turn LIMIT %(rows_max)s
), sized AS MATERIALIZED (
    SELECT p.*, CASE WHEN pg_column_size(p.args) <= %(one_args_max_bytes)s
                     THEN octet_length(p.args::text) END AS bytes,
           coalesce(p.runtime_id, (
               SELECT a.runtime_id FROM awa.last_attempt(p.id, p.state, p.attempt, p.errors) a))
               AS last_runtime
      FROM picked p
), releases AS MATERIALIZED (
    SELECT jsonb_object_agg(known.id, known.release) AS by_runtime
      FROM awa.known_runtimes known
     WHERE known.id = ANY (ARRAY(
           SELECT s.last_runtime FROM sized s
           UNION
           SELECT awa.error_runtime(e.error) FROM sized s, jsonb_array_elements(s.errors) e(error)))
), attributed AS MATERIALIZED (
    SELECT s.*, r.by_runtime ? own.runtime IS TRUE AS has_runtime,
           r.by_runtime ->> own.runtime AS release,
           r.by_runtime ->> s.last_runtime::text AS last_release,
           ARRAY(SELECT other.release
                   -- Normalising is slow, so only the last error of each release is compared.
                   FROM (SELECT DISTINCT ON (1)
                                r.by_runtime ->> (e.error ->> 'runtime_id') AS release, e.error
                           FROM jsonb_array_elements(s.errors) WITH ORDINALITY e(error, no)
                          WHERE e.error -> 'kind' IS NOT DISTINCT FROM s.failure -> 'kind'
                          ORDER BY 1, e.no DESC) other
                  WHERE other.release IS DISTINCT FROM r.by_runtime ->> own.runtime
                    AND awa.error_fingerprint(other.error) = awa.error_fingerprint(s.failure))
               AS also_failed_on
      FROM sized s CROSS JOIN releases r
     CROSS JOIN LATERAL (SELECT CASE WHEN s.failure IS NULL THEN s.last_runtime::text
                                     ELSE s.failure ->> 'runtime_id' END) own(runtime)
)
SELECT t.*, a.*
  FROM (SELECT (SELECT coalesce(sum(weight), 0)::bigint FROM matches) AS population,
               coalesce(sum(weight), 0)::bigint AS jobs, max(at) AS newest FROM recent) t
  LEFT JOIN (
       SELECT s.id, s.kind, s.queue, s.tags, s.at, s.state, s.attempt, s.has_runtime, s.release,
              s.last_release, s.also_failed_on, awa.scope_of(s.metadata) IS NOT NULL AS has_scope,
              CASE WHEN s.failure IS NOT NULL THEN awa.error_fingerprint(s.failure) END
                  AS fingerprint, s.failure -> 'duration_s' AS duration_s,
              concat_ws(': ', s.failure ->> 'kind', left(s.failure ->> 'error', 300)) AS error,
              (SELECT c.part
                 FROM coalesce(awa.scope_of(s.metadata), s.metadata -> '_awa_context') c(part)
                WHERE octet_length(c.part::text) <= %(scope_max_bytes)s) AS context,
              CASE WHEN s.bytes <= %(one_args_max_bytes)s
                    AND sum(s.bytes) FILTER (WHERE s.bytes <= %(one_args_max_bytes)s)
                        OVER (ORDER BY s.turn, s.id) <= %(args_max_bytes)s
                   THEN s.args END AS args
         FROM attributed s) a ON true


-- name: deleted_upto
-- Returns the time up to which successes of some kinds and queues may have been deleted, unless it
-- is before `since`. Erasures count if they have deleted more than erased_max jobs.
-- index: batch_operations (finalized_at), and the index of the operations that haven't ended
-- bound: the operations that have run since then
-- params: since, kinds and queues (null: all), erased_max
-- An erasure keeps no record of its jobs, so only its filter shows what it can have deleted.
WITH erasures AS (
    SELECT o.processed,
           least(o.finalized_at, o.updated_at, (o.filter ->> 'finalized_at_lt')::timestamptz,
                 (o.filter ->> 'created_at_lt')::timestamptz) AS upto
      FROM awa.batch_operations o
     WHERE o.op_kind = 'erase' AND o.processed > 0
       AND (o.finalized_at >= %(since)s
            OR o.state IN ('pending', 'scanning', 'running', 'paused', 'cancelling'))
       AND coalesce(o.filter -> 'state', o.filter -> 'states') ? 'completed' IS NOT FALSE
       AND coalesce(o.filter -> 'kind', o.filter -> 'kinds') ?| %(kinds)b::text[] IS NOT FALSE
       AND coalesce(o.filter -> 'queue', o.filter -> 'queues') ?| %(queues)b::text[] IS NOT FALSE
)
SELECT greatest(
    (SELECT h.deleted_upto FROM awa.retention_horizon h
      WHERE h.deleted_upto BETWEEN %(since)s AND clock_timestamp()),
    (SELECT max(e.upto) FROM erasures e WHERE e.upto >= %(since)s
     HAVING sum(e.processed) > %(erased_max)s)) AS deleted_upto


-- name: live_releases
-- Returns the releases that have a live worker.
-- index: none, because the table is small
-- bound: the runtimes of the last day
SELECT ARRAY(SELECT DISTINCT r.release FROM awa.runtimes r
              WHERE r.state = 'alive' AND 'worker' = ANY (r.roles) AND r.release IS NOT NULL)
