-- Functions for the conditions in batch/request/consequences. They only predict, and lock nothing.

-- Returns the unique key that a job has to take for a change, or null if it needs no new one.
-- index: the indexes of awa.stored_keys
-- params: the job; its state, queue, kind and arguments now, and then after the change
CREATE OR REPLACE FUNCTION awa.wanted_key(
    p_id bigint, p_state text, p_queue text, p_kind text, p_args json,
    p_new_state text, p_new_queue text, p_new_kind text, p_new_args json) RETURNS bytea
LANGUAGE plpgsql STABLE AS $$
DECLARE
    uniqueness constant bytea := (awa.stored_keys(p_id)).unique_key;
    new_uniqueness bytea := uniqueness;
BEGIN
    IF uniqueness IS NULL OR NOT awa.holds_key_in(uniqueness, p_new_state) THEN RETURN NULL; END IF;
    IF p_new_kind <> p_kind OR p_new_args::text <> p_args::text THEN
        new_uniqueness := coalesce(
            awa.changed_recipe(uniqueness, p_kind, p_new_kind, p_args, p_new_args), uniqueness);
    END IF;
    IF p_state = 'failed' AND p_new_state <> 'failed' AND awa.waits_behind(
           (SELECT u.job_id FROM awa.unique_keys u
             WHERE u.key = awa.held_key(new_uniqueness, p_new_queue)), p_id) THEN
        RETURN NULL;  -- see awa.refuse_duplicates
    END IF;
    RETURN nullif(awa.held_key(new_uniqueness, p_new_queue),
                  CASE WHEN p_state <> 'completed' AND awa.holds_key_in(uniqueness, p_state)
                       THEN awa.held_key(uniqueness, p_queue) END);
END $$;

-- Returns whether a moved job can get another shard than a new job with the same ordering key.
-- index: queue_meta primary key
CREATE OR REPLACE FUNCTION awa.splits_keys(p_queue text, p_new_queue text) RETURNS boolean
LANGUAGE sql STABLE
    RETURN mod(coalesce((SELECT m.enqueue_shards FROM awa.queue_meta m WHERE m.queue = p_queue), 1),
               (SELECT m.enqueue_shards FROM awa.queue_meta m WHERE m.queue = p_new_queue)) <> 0;

-- Returns a row for each worker of a queue, with the kinds that it knows (null: not reported).
-- bound: the live runtimes
-- A worker that doesn't name the queue serves all queues, but only for its kinds.
CREATE OR REPLACE FUNCTION awa.queue_workers(p_queue text)
RETURNS TABLE (kinds text[], is_named boolean)
LANGUAGE sql STABLE AS $$
    SELECT r.kinds, r.queues ? p_queue FROM awa.runtimes r
     WHERE r.state = 'alive' AND 'worker' = ANY (r.roles)
       AND (r.queues ? p_queue OR awa.takes_unnamed(r, p_queue))
       -- Without a leader, nobody declares a silent worker dead.
       AND (r.heartbeat_at > now() - interval '1 minute'
            OR EXISTS (SELECT FROM awa.leases l WHERE l.expires_at > now()));
$$;

-- Returns whether a queue isn't paused, and has a worker that knows a kind.
-- index: queue_meta primary key
CREATE OR REPLACE FUNCTION awa.queue_can_run(p_queue text, p_kind text) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT NOT EXISTS (SELECT FROM awa.queue_meta m WHERE m.queue = p_queue AND m.paused)
       AND EXISTS (SELECT FROM awa.queue_workers(p_queue) w
                    WHERE w.kinds IS NULL OR p_kind = ANY (w.kinds));
$$;

-- Returns the nearest time that Python can represent in every time zone.
CREATE OR REPLACE FUNCTION awa.readable_time(p_at timestamptz) RETURNS timestamptz
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN p_at < '0001-01-03Z' THEN '0001-01-03Z'
                WHEN p_at > '9999-12-30Z' THEN '9999-12-30Z' ELSE p_at END;

-- Returns the reason that awa.closed_steps would give for an ended child, or null.
-- index: both of workflow_steps; finished_jobs primary key; the indexes of awa.gone_jobs
CREATE OR REPLACE FUNCTION awa.closed_step_of(p_id bigint) RETURNS text
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    step_id constant bigint := (SELECT parent_step FROM awa.finished_jobs WHERE job_id = p_id);
    step record;
    workflow_state text;
BEGIN
    IF step_id IS NULL THEN RETURN NULL; END IF;
    SELECT s.workflow_id, s.key INTO step FROM awa.workflow_steps s WHERE s.id = step_id;
    IF NOT FOUND OR awa.gone_jobs(ARRAY[step.workflow_id]) <> '{}' THEN
        RETURN 'workflow_gone';
    END IF;
    workflow_state := (SELECT f.state FROM awa.finished_jobs f WHERE f.job_id = step.workflow_id);
    RETURN CASE WHEN workflow_state = 'completed' OR EXISTS (
                     SELECT FROM awa.workflow_steps h
                      WHERE h.workflow_id = step.workflow_id AND h.key = step.key || '!')
                     THEN 'workflow_continued'
                WHEN workflow_state = 'cancelled' THEN 'workflow_cancelled'
                WHEN workflow_state = 'failed' THEN awa.closed_step_of(step.workflow_id) END;
END $$;

-- Returns whether an ended child belongs to a cancelled workflow that an undo doesn't restore.
-- index: finished_jobs and workflow_steps primary keys; the indexes of awa.cancelled_with and
--        awa.is_restorable
-- params: the child; the operation to undo (null: any); the jobs of the undo's search (null: all)
CREATE OR REPLACE FUNCTION awa.workflow_stays_cancelled(
    p_id bigint, p_operation uuid DEFAULT NULL, p_among int8multirange DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    workflow record;
BEGIN
    SELECT parent.* INTO workflow
      FROM awa.finished_jobs child
      JOIN awa.workflow_steps step ON step.id = child.parent_step
     CROSS JOIN awa.cancelled_with(ARRAY[step.workflow_id]) parent
     WHERE child.job_id = p_id;
    IF NOT FOUND THEN RETURN false; END IF;
    RETURN EXISTS (SELECT FROM awa.repeated_cancellations() again
                    WHERE again.job_id = workflow.job_id AND again.at > workflow.cancelled_at)
        OR p_operation IS NOT NULL AND NOT awa.is_restorable(p_operation, workflow.root_id)
        OR (workflow.root_id <@ p_among) IS FALSE
        OR awa.workflow_stays_cancelled(workflow.job_id, p_operation, p_among);
END $$;

-- Returns the tags of a job after the changes of awa.amend_jobs.
CREATE OR REPLACE FUNCTION awa.changed_tags(p_tags text[], p_changes jsonb) RETURNS text[]
LANGUAGE sql STABLE
    RETURN (SELECT tags FROM awa.amendment_of(p_changes, NULL, p_tags, NULL, NULL));

-- Returns the jobs that may have a unique key, among those in a state.
-- bound: the held keys; for ended jobs, finished_jobs; for completed ones, also the ring
-- params: available (which stands for all waiting jobs), failed (also for cancelled) or completed
CREATE OR REPLACE FUNCTION awa.jobs_with_unique_key(p_state text) RETURNS int8multirange
LANGUAGE sql STABLE AS $$
    SELECT range_agg(int8range(k.job_id, k.job_id + 1))
      FROM (SELECT u.job_id FROM awa.unique_keys u WHERE p_state = 'available'
            UNION ALL
            SELECT f.job_id FROM awa.finished_jobs f
             WHERE p_state <> 'available' AND f.unique_key IS NOT NULL
            UNION ALL
            SELECT r.job_id FROM awa.ready_entries r
             WHERE p_state = 'completed' AND r.unique_key IS NOT NULL) k;
$$;

-- Returns the jobs with a concurrency key that haven't ended.
-- bound: the admitted and the deferred jobs
CREATE OR REPLACE FUNCTION awa.jobs_with_concurrency_key() RETURNS int8multirange
LANGUAGE sql STABLE AS $$
    SELECT range_agg(int8range(k.job_id, k.job_id + 1))
      FROM (SELECT a.job_id FROM awa.concurrency_admissions a
            UNION ALL
            SELECT d.job_id FROM awa.deferred_jobs d WHERE d.concurrency_key IS NOT NULL) k;
$$;

-- Returns the waiting jobs with an ordering key, and some that have ended.
-- bound: the ring and the deferred jobs
CREATE OR REPLACE FUNCTION awa.jobs_with_ordering_key() RETURNS int8multirange
LANGUAGE sql STABLE AS $$
    SELECT range_agg(int8range(k.job_id, k.job_id + 1))
      FROM (SELECT r.job_id FROM awa.ready_entries r WHERE r.route_shard IS NOT NULL
            UNION ALL
            SELECT d.job_id FROM awa.deferred_jobs d WHERE d.route_shard IS NOT NULL) k;
$$;

-- Returns the jobs that a dedupe has kept in the place of duplicates that are still cancelled.
-- index: batch_operation_blocks and finished_jobs primary keys
-- bound: the operations, and the items of the dedupes among them
CREATE OR REPLACE FUNCTION awa.jobs_kept_by_dedupes() RETURNS int8multirange
LANGUAGE sql STABLE AS $$
    SELECT range_agg(int8range(i.kept_id, i.kept_id + 1))
      FROM awa.batch_operations o
     CROSS JOIN LATERAL (SELECT x.job_id, (x.before -> 'duplicate_of')::bigint AS kept_id
                           FROM awa.batch_operation_items x
                          WHERE x.operation_id = o.id AND x.state = 'processed' OFFSET 0) i
     WHERE o.op_kind = 'dedupe' AND i.kept_id IS NOT NULL
       AND (SELECT f.state FROM awa.finished_jobs f WHERE f.job_id = i.job_id) = 'cancelled';
$$;
