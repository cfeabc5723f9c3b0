-- name: known_queues
-- Returns the queues that have settings, jobs or a worker. Those with only settings come first.
-- index: deferred_jobs (queue, job_id)
-- bound: one probe per queue; returns max_rows
-- params: max_rows
WITH RECURSIVE deferred(name) AS (
    SELECT min(d.queue) FROM awa.deferred_jobs d
    UNION ALL
    SELECT (SELECT min(d.queue) FROM awa.deferred_jobs d WHERE d.queue > p.name) FROM deferred p
     WHERE p.name IS NOT NULL
)
SELECT n.name
  FROM (SELECT m.queue AS name, false AS is_used FROM awa.queue_meta m
        UNION ALL SELECT l.queue, true FROM awa.lanes l
        UNION ALL SELECT d.name, true FROM deferred d WHERE d.name IS NOT NULL
        UNION ALL SELECT jsonb_object_keys(r.queues), true FROM awa.runtimes r
                   WHERE r.state = 'alive') n
 GROUP BY n.name ORDER BY bool_or(n.is_used), n.name LIMIT %(max_rows)s


-- name: unknown_queues
-- Returns the given names that no setting, job or worker has.
-- index: queue_meta primary key; lanes, deferred_jobs and finished_jobs (queue, …)
-- params: names
SELECT n.name FROM unnest(%(names)s::text[]) n(name)
 WHERE NOT (EXISTS (SELECT FROM awa.queue_meta WHERE queue = n.name)
            OR EXISTS (SELECT FROM awa.lanes WHERE queue = n.name)
            OR EXISTS (SELECT FROM awa.deferred_jobs WHERE queue = n.name)
            OR EXISTS (SELECT FROM awa.finished_jobs WHERE queue = n.name)
            OR EXISTS (SELECT FROM awa.runtimes WHERE state = 'alive' AND queues ? n.name))


-- name: known_kinds
-- Returns the kinds of the workers' tasks, of recently ended jobs, and of a sample of all jobs.
-- bound: the newest max_rows of each table, and 4 waiting jobs at each of 500 evenly spaced ids
-- params: max_rows
SELECT unnest(r.kinds) AS name FROM awa.runtimes r WHERE r.state = 'alive'
UNION (SELECT t.name FROM awa.activity_totals t WHERE t.scope = 'kind' LIMIT %(max_rows)s)
UNION (SELECT e.kind FROM awa.ready_entries e ORDER BY e.job_id DESC LIMIT %(max_rows)s)
UNION (SELECT d.kind FROM awa.deferred_jobs d ORDER BY d.job_id DESC LIMIT %(max_rows)s)
UNION (SELECT f.kind FROM awa.finished_jobs f ORDER BY f.job_id DESC LIMIT %(max_rows)s)
UNION SELECT k.kind
        FROM (SELECT min(job_id) AS low, max(job_id) AS high FROM awa.ready_entries) b,
             generate_series(b.low, b.high, (b.high - b.low) / 500 + 1) p(id),
             LATERAL (SELECT e.kind FROM awa.ready_entries e WHERE e.job_id >= p.id
                       ORDER BY e.job_id LIMIT 4) k
UNION SELECT k.kind
        FROM (SELECT min(job_id) AS low, max(job_id) AS high FROM awa.deferred_jobs) b,
             generate_series(b.low, b.high, (b.high - b.low) / 500 + 1) p(id),
             LATERAL (SELECT d.kind FROM awa.deferred_jobs d WHERE d.job_id >= p.id
                       ORDER BY d.job_id LIMIT 4) k


-- name: is_common_kind
-- Returns whether a worker or a recent job has a kind. Unlike known_kinds, it ends at the first.
-- bound: the newest max_rows jobs in lanes
-- params: name, max_rows
SELECT EXISTS (SELECT FROM awa.runtimes r WHERE r.state = 'alive' AND %(name)s = ANY (r.kinds))
       OR EXISTS (SELECT FROM (SELECT e.kind FROM awa.ready_entries e
                                ORDER BY e.job_id DESC LIMIT %(max_rows)s) recent
                   WHERE recent.kind = %(name)s) AS is_common


-- name: known_tags
-- Returns the most frequent tags of recent jobs, each with one of its jobs.
-- bound: the newest max_rows of each table
-- params: max_rows
SELECT t.name, max(j.job_id) AS job_id
  FROM ((SELECT e.job_id, e.tags FROM awa.ready_entries e ORDER BY e.job_id DESC LIMIT %(max_rows)s)
        UNION ALL
        (SELECT d.job_id, d.tags FROM awa.deferred_jobs d ORDER BY d.job_id DESC LIMIT %(max_rows)s)
        UNION ALL
        (SELECT f.job_id, f.tags FROM awa.finished_jobs f ORDER BY f.job_id DESC LIMIT %(max_rows)s)
       ) j, unnest(j.tags) t(name)
 GROUP BY t.name ORDER BY count(*) DESC LIMIT %(max_rows)s


-- name: unknown_kinds
-- Returns the given names that no job has.
-- bound: the whole store, because kinds have no index; the caller sets a time limit
-- params: names
SELECT unnest(%(names)s::text[]) AS name
EXCEPT SELECT e.kind FROM awa.ready_entries e WHERE e.kind = ANY (%(names)s::text[])
EXCEPT SELECT d.kind FROM awa.deferred_jobs d WHERE d.kind = ANY (%(names)s::text[])
EXCEPT SELECT f.kind FROM awa.finished_jobs f WHERE f.kind = ANY (%(names)s::text[])


-- name: unknown_argument
-- Returns a row unless a job has a value at a path that a list can match.
-- bound: the whole store; the caller sets a time limit
-- params: path
SELECT true WHERE NOT EXISTS (
    SELECT FROM awa.jobs j WHERE awa.listed_key(j.args, %(path)s) IS NOT NULL)


-- name: has_argument
-- Returns whether any job has a value of any type at a path.
-- bound: the whole store; the caller sets a time limit
-- params: path
SELECT EXISTS (SELECT FROM awa.jobs j
                WHERE awa.readable_args(j.args) #> string_to_array(%(path)s, '.') IS NOT NULL)


-- name: some_arguments
-- Returns the arguments of a few jobs of each kind.
-- bound: 100,000 jobs; returns 500
SELECT a.args FROM (SELECT DISTINCT ON (k.kind, k.size) k.args::text
                      FROM (SELECT j.kind, j.args, length(j.args::text) / 20 AS size
                              FROM awa.jobs j LIMIT 100000) k
                     WHERE k.size < 50 LIMIT 500) a


-- name: unknown_ids
-- Returns the given ids that no job has.
-- index: ready_entries (job_id), primary keys
-- bound: one look-up per id
-- params: ids
SELECT unnest(%(ids)s::bigint[]) AS id
EXCEPT SELECT j.id FROM awa.job_places j WHERE j.id = ANY (%(ids)s::bigint[])


-- name: may_read_names
-- Returns whether the database role may run the statements above.
SELECT bool_and(has_table_privilege('awa.' || name, 'SELECT')) AS allowed
  FROM unnest('{queue_meta, lanes, runtimes, activity_totals, ready_entries, deferred_jobs,
                finished_jobs}'::text[]) name


-- name: target_queue
-- Returns whether a queue is paused, and whether it has a worker: null if no queue has one. Also
-- returns the {known} queues, and the {kinds} that workers for all queues would run there.
-- index: queue_meta primary key, and those of {known}
-- params: queue, max_rows
SELECT coalesce(m.paused, false) AS paused, m.paused_by, ARRAY({known}) AS known, ({kinds}) AS kinds,
       (SELECT bool_or(r.queues ? %(queue)s) FROM awa.runtimes r
         WHERE r.state = 'alive' AND 'worker' = ANY (r.roles)
           -- As in queues/servers: without a leader, nobody marks an unresponsive worker dead.
           AND (r.heartbeat_at > now() - interval '1 minute'
                OR EXISTS (SELECT FROM awa.leases l WHERE l.expires_at > now()))) AS served
  FROM (SELECT) single_row LEFT JOIN awa.queue_meta m ON m.queue = %(queue)s


-- name: unused_tags
-- Returns the given tags that no matching job has.
-- bound: the whole store for each such tag; the caller sets a time limit
-- params: tags
SELECT t.tag FROM unnest(%(tags)s::text[]) t(tag)
 WHERE NOT EXISTS (SELECT FROM {jobs} j WHERE j.tags @> ARRAY[t.tag] AND {filter} OFFSET 0)


-- name: some_tags
-- Returns the tags of a few matching jobs, each with one of its jobs.
-- bound: the whole store; the caller sets a time limit
-- params: sample
SELECT t.name, max(s.id) AS job_id
  FROM (SELECT j.id, j.tags FROM {jobs} j
         WHERE cardinality(j.tags) > 0 AND {filter} LIMIT %(sample)s) s, unnest(s.tags) t(name)
 GROUP BY t.name LIMIT %(sample)s


-- name: any_job
-- Returns a row if a job matches.
-- bound: the whole store; the caller sets a time limit
SELECT j.id FROM {jobs} j WHERE {filter} LIMIT 1
