-- A chunk is one transaction with two statements. `pick` locks the jobs of an operation's next
-- items, and `change` changes them. They must be separate: only a statement that begins after the
-- locks is sure to see the current rows.


-- name: pick
-- Takes the next pending items and locks their jobs. See awa.pick_chunk in sql/chunks.sql.
SELECT awa.pick_chunk(%(id)s, %(cursor)s, %(walk)s, %(rows)s, %(ended)s, %(pause_s)s)


-- name: change
-- Changes the locked jobs of a chunk that still match, and records the result of every item.
--
-- The data flows through five phases:
--
--   1. Read         chunk -> locked_jobs
--   2. Check again  locked_jobs -> checked_jobs -> skipped_jobs
--   3. Change       chunk without skipped_jobs -> jobs_to_change -> change_results
--   4. Describe     change_results + skipped_jobs + unlocked_jobs -> item_results -> new_items
--   5. Record       new_items -> result_counts -> the operation's row
--
-- The counts come from the pending items that awa.record_results replaces, so each item is counted
-- once, however often a chunk is repeated. Items store the old values and the new position, which
-- an undo needs.
--
-- `chunk` is a single row. Its main columns are arrays:
--   items                    the job IDs of the chunk's items, sorted; `taken` is their number
--   ids, lanes, seqs, slots  the locked jobs and their positions (null: not in a lane)
--   rest                     the IDs of the jobs that weren't locked
--
-- chunk.py fills in the names in braces. For a move of the queue `email`, they are:
--   filter       j.queue = 'email': the operation's filter
--   skip_reason  'held' if the move would release `j`: see batch/request/consequences
--   other_skips  nothing; run/other_skips for kinds that take completed jobs without a lock
--   apply        the operation's own statement: relocate in kinds/relocate.sql
-- The statements in batch/kinds read chunk, skipped_jobs, jobs_to_change and operation_progress.
--
-- The planner has no statistics about a new operation, and may make a join by key quadratic. These
-- idioms prevent that. width_bucket(id, sorted_ids) finds an ID's index in an array by binary
-- search, a full join is never a nested loop, and OFFSET 0 keeps a subquery from being merged into
-- the query around it.
--
-- moves: what the kind moves; items pending -> processed | skipped | errored
-- index: ready_entries (lane_id, lane_seq); lanes, deferred_jobs and finished_jobs primary keys
-- bound: the chunk that run/pick has stored
-- params: id, runner, ended (whether ended jobs were locked, too), takes_running (whether the kind
--         changes running jobs), spread_s (null: none), and the parameters of the kind and filter
WITH
-- 1. Read the locked jobs, as they were before the change.
chunk AS MATERIALIZED (
    SELECT * FROM awa.picked_chunk()
),
jobs_outside_lanes AS MATERIALIZED (
    SELECT awa.outside_lanes(ids, lanes) AS ids FROM chunk
),
locked_jobs AS NOT MATERIALIZED (
    SELECT job.job_id AS id, job.kind, span.queue, 'available'::text AS state, span.priority,
           job.attempt, job.created_at, job.args, job.metadata,
           coalesce(job.run_at, job.created_at) AS run_at,
           coalesce(job.tags, ARRAY[]::text[]) AS tags,
           coalesce(job.errors, jsonb_build_array()) AS errors,
           NULL::timestamptz AS finalized_at, job.lane_seq, NULL::timestamptz AS deferred_at
      FROM (SELECT positions.*, lane.queue, lane.priority
              FROM chunk, awa.spans_of(chunk.lanes, chunk.seqs, chunk.slots) positions
              JOIN awa.lanes lane USING (lane_id)
            OFFSET 0) span
     CROSS JOIN LATERAL (
           SELECT entry.*
             FROM awa.ready_entries entry
            WHERE entry.slot = span.slot
              AND entry.lane_id = span.lane_id
              AND entry.lane_seq BETWEEN span.first_seq AND span.last_seq
              AND (span.wanted IS NULL OR entry.lane_seq <@ span.wanted)
            ORDER BY entry.lane_seq
           OFFSET 0) job
    UNION ALL
    SELECT job_id, kind, queue, state, priority, attempt, created_at, args,
           awa.shown_metadata(parent_step, run_at, metadata),
           awa.due_time(parent_step, run_at),
           coalesce(tags, ARRAY[]::text[]),
           coalesce(errors, jsonb_build_array()),
           NULL::timestamptz, NULL, coalesce(first_deferred_at, deferred_at)
      FROM (SELECT * FROM awa.deferred_jobs
             WHERE job_id = ANY ((SELECT ids FROM jobs_outside_lanes)::bigint[])
             ORDER BY job_id OFFSET 0) deferred
    UNION ALL
    SELECT job_id, kind, queue, state, priority, attempt, created_at, args, metadata,
           coalesce(run_at, created_at),
           coalesce(tags, ARRAY[]::text[]),
           coalesce(errors, jsonb_build_array()),
           finalized_at, NULL, NULL
      FROM (SELECT * FROM awa.finished_jobs
             WHERE job_id = ANY ((SELECT ids FROM jobs_outside_lanes)::bigint[]) OFFSET 0) ended
     WHERE %(ended)s
),

-- 2. Check the jobs again, because they may have changed since the scan.
checked_jobs AS MATERIALIZED (
    SELECT j.id, j.lane_seq, j.deferred_at,
           CASE WHEN {filter} THEN {skip_reason} ELSE 'filter_drift' END AS reason
      FROM locked_jobs j
),
skip_reasons AS (
    -- The preview announced that the job would be skipped, or `pick` found a later decision.
    SELECT job_id AS id, reason, detail
      FROM awa.announced_skips
     WHERE operation_id = %(id)s
       AND job_id BETWEEN (SELECT items[1] FROM chunk) AND (SELECT items[taken] FROM chunk)
    UNION ALL
    SELECT id, reason, NULL FROM checked_jobs WHERE reason IS NOT NULL
    {other_skips}
),
skipped_jobs AS MATERIALIZED (
    SELECT id, min(reason) AS reason, min(detail) AS detail
      FROM skip_reasons
     GROUP BY id
),

-- 3. Change the other jobs.
jobs_to_change AS MATERIALIZED (  -- one row of arrays: ids, lanes, seqs, slots
    SELECT remaining.*
      FROM chunk,
           awa.without_jobs(chunk.ids, chunk.lanes, chunk.seqs, chunk.slots,
                            ARRAY(SELECT id FROM skipped_jobs)) remaining
),
operation_progress AS MATERIALIZED (  -- for operations that spread their jobs over time
    SELECT * FROM awa.progress_of(%(id)s, %(spread_s)s)
),
change_results AS MATERIALIZED (  -- an awa.change_result for each job
    {apply}
),

-- 4. Describe the result of each item.
-- Jobs that weren't locked and have no result yet. Some operations also change unlocked jobs, such
-- as running ones.
unlocked_job_ids AS (
    SELECT unnest(rest) AS id FROM chunk
    EXCEPT
    SELECT id FROM skipped_jobs
    EXCEPT
    SELECT job_id FROM change_results WHERE (SELECT cardinality(rest) > 0 FROM chunk)
),
-- Why they weren't locked. The items of jobs that are left out here stay pending.
unlocked_jobs AS (
    SELECT job.job_id, job.reason
      FROM (SELECT array_agg(id) AS ids FROM unlocked_job_ids HAVING count(*) > 0) unlocked,
           awa.explain_not_waiting(unlocked.ids) job
     -- An ended job that couldn't be locked is being changed by another session.
     WHERE NOT (%(ended)s AND EXISTS (SELECT FROM awa.finished_jobs finished
                                       WHERE finished.job_id = job.job_id))
       -- This job started after the operation had looked for running jobs.
       AND NOT (%(takes_running)s AND job.reason = 'claimed')
),
job_results AS (
    SELECT job_id, outcome, detail, before, lane_id, lane_seq, slot, attempt FROM change_results
    UNION ALL
    SELECT id,     reason,  detail, NULL,   NULL,    NULL,     NULL, NULL    FROM skipped_jobs
    UNION ALL
    SELECT job_id, reason,  NULL,   NULL,   NULL,    NULL,     NULL, NULL    FROM unlocked_jobs
),
-- At most one for each item. A job that is both changed and skipped counts as changed.
item_results AS (
    SELECT DISTINCT ON (job_id) *
      FROM job_results
     -- An open transaction holds the job or its unique key, so the item waits for a later pass.
     WHERE outcome <> 'locked'
     ORDER BY job_id, outcome <> 'moved'
),
new_items AS (
    SELECT ROW(
           result.job_id,
           CASE result.outcome
               WHEN 'moved' THEN 'processed'  -- the outcome of every successful change
               WHEN 'unique_conflict' THEN 'errored'
               WHEN 'too_many_tags' THEN 'errored'
               WHEN 'not_editable' THEN 'errored'
               ELSE 'skipped'
           END,
           CASE result.outcome
               WHEN 'moved' THEN NULL
               WHEN 'moved_away' THEN 'moved'  -- somebody else has moved the job
               ELSE result.outcome
           END,
           result.detail,
           result.before,
           -- Where the job is now. An undo checks that it is still there.
           result.lane_id, result.lane_seq, result.slot, result.attempt,
           -- Where the job was: its position, or since when it had been deferred. With these,
           -- several operations can be undone in turn. See awa.earlier_places.
           found.lane_seq,
           CASE WHEN found.deferred_at IS NOT NULL
                 AND result.before ->> 'state' NOT IN ('failed', 'cancelled')
                THEN found.deferred_at END,
           NULL)::awa.new_item AS item
      FROM item_results result FULL JOIN checked_jobs found ON found.id = result.job_id
     -- An announced skip may belong to a job between the chunk's items.
     WHERE coalesce(result.job_id = (SELECT items FROM chunk)
                                    [width_bucket(result.job_id, (SELECT items FROM chunk))], false)
),

-- 5. Record the results, and add their counts to the operation.
result_counts AS (
    SELECT * FROM awa.record_results(%(id)s, ARRAY(SELECT item FROM new_items))
)
SELECT (updated.operation).*, updated.locked_s, updated.awaited_s, totals.sums, chunk.taken
  FROM (SELECT coalesce(jsonb_agg(result_counts), '[]') AS sums FROM result_counts) totals,
       chunk,
       operation_progress,
       awa.account_chunk(%(id)s, %(runner)s, totals.sums, chunk.taken, chunk.cursor, chunk.pause_s,
                         operation_progress.spread_from) updated


-- name: other_skips
-- Adds the reasons that must be looked up for a chunk's jobs, whether or not they are locked.
-- index: the indexes of awa.job_places
UNION ALL
SELECT id, reason, NULL
  FROM (SELECT j.id, {skip_reason} AS reason FROM awa.job_places j
         WHERE j.id = ANY ((SELECT items FROM chunk)::bigint[]) AND {look_up_hint} OFFSET 0) job
 WHERE reason IS NOT NULL


-- name: error_item
-- Records an item whose change always failed.
-- moves: item pending -> errored
-- bound: one item
-- params: id, job_id, reason, error, cursor, runner
WITH errored_item AS (
    SELECT last_id AS job_id
      FROM awa.record_results(%(id)s, ARRAY[
               awa.settled_item(%(job_id)s, 'errored', %(reason)s, %(error)s)])
)
UPDATE awa.batch_operations b
   SET errored = b.errored + 1,
       last_error = format('job %%s: %%s', errored_item.job_id, %(error)s::text),
       cursor = %(cursor)s,
       runner_instance = %(runner)s,
       wait_until = NULL,
       paced_until = transaction_timestamp()
           + make_interval(secs => 1::float8 / b.max_rows_per_second),
       updated_at = clock_timestamp()
  FROM errored_item
 WHERE b.id = %(id)s
RETURNING b.*
