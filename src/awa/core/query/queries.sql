-- name: count_backlog
-- Counts matching available jobs, among looked_max of them.
-- index: the indexes of awa.lane_backlog_of and awa.parked_backlog_of
-- bound: looked_max rows in lanes, and as many parked ones
-- params: looked_max, lane_queues and lane_priority (null: all), and the parameters of the filter.
--         {rows} is the part of the filter that depends only on the job's row, with the alias j.
-- Narrow rows, and a count for each place, save a third of the time.
SELECT sum(k.jobs)::bigint AS jobs, sum(k.looked)::bigint AS looked
  FROM (SELECT count(*) FILTER (WHERE b.hit) AS jobs, count(*) AS looked
          FROM (SELECT {rows} AS hit
                  FROM awa.lane_backlog_of(%(lane_queues)b::text[], %(lane_priority)s::smallint) j
                 LIMIT %(looked_max)s) b
        UNION ALL
        SELECT count(*) FILTER (WHERE p.hit), count(*)
          FROM (SELECT {rows} AS hit
                  FROM awa.parked_backlog_of(%(lane_queues)b::text[], %(lane_priority)s::smallint) j
                 LIMIT %(looked_max)s) p) k


-- name: count_deferred
-- Counts matching deferred jobs by state, among looked_max of them.
-- index: deferred_jobs primary key, or (queue, job_id)
-- bound: looked_max rows
-- params: as query/count_backlog
SELECT count(*) FILTER (WHERE j.state = 'scheduled' AND {rows}) AS scheduled,
       count(*) FILTER (WHERE j.state = 'retryable' AND {rows}) AS retryable,
       count(*) FILTER (WHERE j.state = 'waiting_external' AND {rows}) AS waiting_external,
       count(*) AS looked
  FROM (SELECT * FROM awa.deferred_places j WHERE {places} LIMIT %(looked_max)s) j


-- name: count_finished
-- Counts matching jobs in finished_jobs by state, among the newest looked_max.
-- index: finished_jobs primary key, or (queue, job_id), backwards
-- bound: looked_max rows
-- params: as query/count_backlog
SELECT count(*) FILTER (WHERE k.hit = 'failed') AS failed,
       count(*) FILTER (WHERE k.hit = 'cancelled') AS cancelled, count(*) AS looked
  FROM (SELECT CASE WHEN j.state <> 'completed' AND {rows} THEN j.state END AS hit
          FROM awa.finished_places j WHERE {places} ORDER BY j.id DESC LIMIT %(looked_max)s) k


-- name: count_ids
-- Counts matching jobs by state, among those selected by id.
-- index: the indexes of awa.job_places
-- bound: the ids given
-- params: the parameters of the filter, {predicate} over alias j
SELECT j.state, count(*) AS jobs FROM awa.job_places j WHERE {predicate} GROUP BY j.state


-- name: count_running
-- Counts matching running jobs, among looked_max of them.
-- index: as awa.open_attempts, then ready_entries (lane_id, lane_seq)
-- bound: looked_max rows, and the claims that live workers may still hold
-- params: as query/count_backlog
SELECT coalesce(sum(k.jobs), 0)::bigint AS jobs, coalesce(sum(k.looked), 0) AS looked
  FROM (SELECT awa.within_slots(j.runtime_id, j.queue, count(*) FILTER (WHERE {rows})) AS jobs,
               count(*) AS looked
          FROM (SELECT * FROM awa.running_jobs j WHERE {places} LIMIT %(looked_max)s) j
         GROUP BY j.runtime_id, j.queue) k


-- name: totals
-- Returns the number of completed jobs that are still kept, from the statistics.
-- bound: the queues or kinds with statistics, times the slots
-- params: scope (queue or kind), names (null: all)
SELECT t.name, greatest(sum(t.jobs), 0)::bigint AS jobs  -- see awa.erase_completed
  FROM awa.activity_totals t
 WHERE t.scope = %(scope)s AND t.outcome IN ('completed', 'recorded')
   AND (%(names)b::text[] IS NULL OR t.name = ANY (%(names)b::text[]))
 GROUP BY t.name


-- name: list_jobs
-- Returns a page of jobs, newest first, from the places that can hold them.
-- index: the indexes of the places
-- bound: max_rows
-- params: max_rows and the parameters of the places; {places} are pages of query/places, joined by
--         UNION ALL
-- Reads a page of each place, then merges them. A filter by state leaves out places,
-- so that a search for failed jobs doesn't read millions of completed ones.
SELECT {columns}
  FROM ({places}) k
 ORDER BY k.id DESC LIMIT %(max_rows)s


-- name: listed_columns
-- The {columns} of a page of jobs, for the alias k.
k.id, k.kind, k.queue, k.state, k.priority, k.attempt, k.max_attempts,
       unless_large(k.args, per_row) AS args, k.tags,
       unless_large(k.metadata, per_row) AS metadata, k.errors,
       k.run_at, k.created_at, k.ready_at, k.attempted_at, k.finalized_at, k.deadline_at,
       k.runtime_id, k.enqueue_shard, k.progress


-- name: waiting_columns
-- The {waiting_columns} of awa.lane_places, for an available job's entry r in the lane l.
r.job_id AS id, r.kind, l.queue, 'available' AS state, l.priority, r.attempt, r.max_attempts,
       r.args, coalesce(r.tags, '{}') AS tags,
       coalesce(r.metadata - '_awa_progress', '{}') AS metadata, coalesce(r.errors, '[]') AS errors,
       coalesce(r.run_at, r.created_at) AS run_at, r.created_at, r.ready_at,
       NULL::timestamptz AS attempted_at, NULL::timestamptz AS finalized_at,
       NULL::timestamptz AS deadline_at, NULL::uuid AS runtime_id, l.enqueue_shard,
       r.metadata -> '_awa_progress' AS progress


-- name: newest_passed
-- Returns an id above which no job of these lanes was claimed. A search for ended jobs starts
-- there.
-- index: lane_claims (lane_id, claim_no), ready_entries (lane_id, lane_seq)
-- bound: one probe per lane, and the jobs claimed at later positions because they were moved or
--        retried
-- params: the parameters of the filter. {places} is the part that depends only on the lane, with
--         the alias j.
-- A job's position is at least its id, because it gets a higher one whenever it moves or is
-- retried. So few jobs with ids above the highest passed position were claimed.
WITH lane_cursors AS MATERIALIZED (
    SELECT j.lane_id, j.passed_below FROM awa.lane_passed j WHERE {places}
), last_claimed AS MATERIALIZED (
    SELECT max(r.job_id) AS job_id
      FROM lane_cursors h CROSS JOIN LATERAL (
           SELECT e.job_id FROM awa.ready_entries e WHERE e.lane_id = h.lane_id
              AND e.lane_seq < h.passed_below
            ORDER BY e.lane_seq DESC LIMIT 1) r
)
SELECT max(r.job_id) AS newest
  FROM last_claimed m CROSS JOIN lane_cursors h CROSS JOIN LATERAL (
       SELECT e.job_id FROM awa.ready_entries e
        WHERE e.lane_id = h.lane_id AND e.lane_seq >= m.job_id AND e.lane_seq < h.passed_below
       OFFSET 0) r


-- name: next_range
-- Returns the next range of ids for a search: from the highest id below another, over a number of
-- rows.
-- index: ready_entries (job_id) backwards; primary keys of deferred_jobs and finished_jobs
-- params: before_id, rows, lanes, deferred, finished (booleans: which places)
-- Measured in rows, because most ids don't exist, while a job that was moved often has many rows.
-- `newest` is null if there is nothing below, `least` if there are fewer rows.
SELECT max(p.newest) AS newest, max(p.least) AS least
  FROM (SELECT max(r.job_id) AS newest,
               (SELECT k.job_id FROM awa.ready_entries k
                 WHERE %(lanes)s AND k.job_id < %(before_id)s::bigint
                 ORDER BY k.job_id DESC OFFSET %(rows)s - 1 LIMIT 1) AS least
          FROM (SELECT k.job_id FROM awa.ready_entries k
                 WHERE %(lanes)s AND k.job_id < %(before_id)s::bigint
                 ORDER BY k.job_id DESC LIMIT 1) r
        UNION ALL
        SELECT max(d.job_id),
               (SELECT k.job_id FROM awa.deferred_jobs k
                 WHERE %(deferred)s AND k.job_id < %(before_id)s::bigint
                 ORDER BY k.job_id DESC OFFSET %(rows)s - 1 LIMIT 1)
          FROM (SELECT k.job_id FROM awa.deferred_jobs k
                 WHERE %(deferred)s AND k.job_id < %(before_id)s::bigint
                 ORDER BY k.job_id DESC LIMIT 1) d
        UNION ALL
        SELECT max(f.job_id),
               (SELECT k.job_id FROM awa.finished_jobs k
                 WHERE %(finished)s AND k.job_id < %(before_id)s::bigint
                 ORDER BY k.job_id DESC OFFSET %(rows)s - 1 LIMIT 1)
          FROM (SELECT k.job_id FROM awa.finished_jobs k
                 WHERE %(finished)s AND k.job_id < %(before_id)s::bigint
                 ORDER BY k.job_id DESC LIMIT 1) f) p


-- name: page_down_to_waiting
-- Returns the newest matching jobs, down to the oldest waiting one. Starts from the waiting jobs
-- instead of walking through ids.
-- index: the indexes of awa.lane_backlog_of and awa.lane_passed; ready_entries (lane_id, lane_seq),
--        and
--         the indexes of the places
-- bound: reads up to jobs + 1 waiting jobs and passed_max + 1 claimed ones. If there are more,
--        there is no page, and `to_id` is null.
-- params: before_id, max_rows, jobs, passed_max, lane_queues and lane_priority (null: all lanes),
--         and the parameters of the filter, for the alias j: {predicate} is the whole filter,
--         {places} the part that depends only on the lane, and {raw} the part that depends only on
--         the job's row in the lane.
-- Each row has `to_id`, the lowest id that the search has covered, and `waiting`, the
-- number of matching jobs in lanes. One row with a null id if none matches. Useful where operations
-- moved jobs often, so that each id has many rows. Claimed jobs are before their lane's cursor, and
-- their position is at least their id, so those with ids from to_id on are between to_id and the
-- cursor.
WITH waiting_jobs AS MATERIALIZED (
    SELECT count(*) AS looked, min(j.id) AS oldest,
           coalesce(array_agg(j.id) FILTER (WHERE j.hit), '{{}}') AS ids
      FROM (SELECT j.id, {predicate} AS hit
              FROM awa.lane_backlog_of(%(lane_queues)b::text[], %(lane_priority)s::smallint) j
             LIMIT %(jobs)s + 1) j
), page_ids AS MATERIALIZED (
    SELECT w.looked, w.oldest, cardinality(w.ids) AS waiting,
           ARRAY(SELECT k.id FROM unnest(w.ids) k(id)
                  WHERE k.id < %(before_id)s::bigint
                  ORDER BY k.id DESC LIMIT %(max_rows)s) AS ids
      FROM waiting_jobs w
), lower_bound AS MATERIALIZED (
    SELECT k.to_id
      FROM (SELECT CASE WHEN cardinality(f.ids) >= %(max_rows)s THEN f.ids[%(max_rows)s]
                        ELSE f.oldest END AS to_id
              FROM page_ids f WHERE f.looked <= %(jobs)s) k
     WHERE k.to_id < %(before_id)s::bigint
), lane_cursors AS MATERIALIZED (
    SELECT j.lane_id, j.passed_below FROM awa.lane_passed j WHERE {places}
), claimed_jobs AS MATERIALIZED (
    SELECT j.id, j.id >= d.to_id AND j.id < %(before_id)s::bigint
       AND {raw} AS matches
      FROM lower_bound d CROSS JOIN lane_cursors h CROSS JOIN LATERAL (
           SELECT e.job_id AS id, e.kind, e.args, coalesce(e.tags, '{{}}') AS tags,
                  coalesce(e.errors, '[]') AS errors,
                  coalesce(e.run_at, e.created_at) AS run_at, e.created_at
             FROM awa.ready_entries e WHERE e.lane_id = h.lane_id AND e.lane_seq >= d.to_id
              AND e.lane_seq < h.passed_below OFFSET 0) j
     LIMIT %(passed_max)s + 1
)
SELECT d.to_id, (SELECT f.waiting FROM page_ids f) AS waiting, {columns}
  FROM (SELECT CASE WHEN (SELECT count(*) FROM claimed_jobs) <= %(passed_max)s
               THEN (SELECT d.to_id FROM lower_bound d) END AS to_id) d
  LEFT JOIN LATERAL (
       SELECT u.*
         FROM ((SELECT {waiting_columns}
                  FROM (SELECT unnest(f.ids) AS id FROM page_ids f) w
                 CROSS JOIN LATERAL (SELECT e.* FROM awa.ready_entries e WHERE e.job_id = w.id
                                      ORDER BY e.lane_seq DESC LIMIT 1) r
                  JOIN awa.lanes l ON l.lane_id = r.lane_id)
               UNION ALL
               (SELECT j.*
                  FROM (SELECT DISTINCT p.id FROM claimed_jobs p
                         WHERE p.matches ORDER BY p.id DESC) p
                 CROSS JOIN LATERAL (SELECT * FROM awa.lane_places j WHERE j.id = p.id
                                        AND j.state <> 'available' AND {predicate} OFFSET 0) j
                 LIMIT %(max_rows)s)
               UNION ALL
               (SELECT j.* FROM awa.deferred_places j
                 WHERE j.id >= d.to_id AND j.id < %(before_id)s::bigint AND {predicate}
                 ORDER BY j.id DESC LIMIT %(max_rows)s)
               UNION ALL
               (SELECT j.* FROM awa.finished_places j
                 WHERE j.id >= d.to_id AND j.id < %(before_id)s::bigint AND {predicate}
                 ORDER BY j.id DESC LIMIT %(max_rows)s)) u
        WHERE d.to_id IS NOT NULL
        ORDER BY u.id DESC LIMIT %(max_rows)s) k ON true
 ORDER BY k.id DESC


-- name: places
-- Matching jobs in one {place}: awa.lane_places (waiting, running and completed jobs),
-- awa.deferred_places or awa.finished_places. {predicate} is a compiled filter for the alias j.
-- index: ready_entries (job_id), or the primary key of deferred_jobs or finished_jobs, backwards
-- bound: max_rows, and what the filter leaves out between them
-- params: before_id, from_id (the least), max_rows, and the parameters of the filter
(SELECT j.* FROM {place} j
  WHERE j.id < %(before_id)s::bigint AND j.id >= %(from_id)s::bigint AND {predicate}
  ORDER BY j.id DESC LIMIT %(max_rows)s)


-- name: places_of_suspects
-- As query/places, for some ids. {predicate} is a compiled filter for the alias j.
-- index: ready_entries (job_id), or the primary key of deferred_jobs or finished_jobs
-- bound: the ids given
-- params: suspects, and the parameters of the filter
(SELECT j.* FROM {place} j WHERE j.id = ANY (%(suspects)b::bigint[]) AND {predicate} OFFSET 0)


-- name: places_running
-- Matching running jobs. {predicate} is a compiled filter for the alias j.
-- index: as awa.open_attempts, then ready_entries (job_id)
-- bound: the open attempts of all workers
-- params: before_id, max_rows, and the parameters of the filter
(SELECT j.* FROM awa.lane_places j
  WHERE j.id = ANY (ARRAY(
            SELECT r.job_id
              FROM awa.runtimes t
             CROSS JOIN LATERAL awa.open_attempts(t.id, t.open_since - interval '1 second') o
             CROSS JOIN LATERAL (SELECT e.job_id FROM awa.ready_entries e
                                  WHERE e.lane_id = o.lane_id AND e.lane_seq = o.lane_seq
                                 OFFSET 0) r
             WHERE NOT t.settled AND r.job_id < %(before_id)s::bigint))
    AND {predicate}
  ORDER BY j.id DESC LIMIT %(max_rows)s)


-- name: waiting_page
-- Returns the newest matching available jobs by reading all of them, the number read (`looked`),
-- and the number that match (`waiting`).
-- index: the indexes of awa.available_backlog_of; the page's rows by ready_entries (job_id) and
--         deferred_jobs primary key
-- bound: reads up to jobs + 1 rows. If `looked` is greater than jobs, some were not read, and the
--        page must not be used.
-- params: before_id, max_rows, jobs, lane_queues and lane_priority (null: all lanes), and the
--         parameters of the filter: {predicate} over alias j
WITH waiting_jobs AS MATERIALIZED (
    SELECT count(*) AS looked, coalesce(array_agg(j.id) FILTER (WHERE j.hit), '{{}}') AS ids
      FROM (SELECT j.id, {predicate} AS hit
              FROM awa.available_backlog_of(%(lane_queues)b::text[], %(lane_priority)s::smallint) j
             LIMIT %(jobs)s + 1) j
), page_ids AS MATERIALIZED (
    SELECT w.looked, cardinality(w.ids) AS waiting,
           ARRAY(SELECT k.id FROM unnest(w.ids) k(id)
                  WHERE k.id < %(before_id)s::bigint
                  ORDER BY k.id DESC LIMIT %(max_rows)s) AS ids
      FROM waiting_jobs w
)
SELECT f.looked, f.waiting, {columns}
  FROM page_ids f
  LEFT JOIN LATERAL (
       SELECT {waiting_columns}
         FROM unnest(f.ids) p(id)
        CROSS JOIN LATERAL (SELECT e.* FROM awa.ready_entries e WHERE e.job_id = p.id
                             ORDER BY e.lane_seq DESC LIMIT 1) r
         JOIN awa.lanes l ON l.lane_id = r.lane_id
        WHERE NOT EXISTS (SELECT FROM awa.deferred_jobs d WHERE d.job_id = p.id)
       UNION ALL
       SELECT d.* FROM unnest(f.ids) p(id) JOIN awa.deferred_places d ON d.id = p.id) k ON true
 ORDER BY k.id DESC
