-- What Awa has derived from erased jobs of Celery. The job that joins a chord has a copy of the
-- chord's body, and each task of a canvas has copies of the tasks that follow it.

-- Notes the tasks and groups of jobs that are about to be erased.
-- index: celery_jobs primary key; the indexes of awa.job_places
-- bound: the given jobs
CREATE OR REPLACE FUNCTION awa.note_erased_tasks(p_operation uuid, p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    p_ids := ARRAY(SELECT c.job_id FROM awa.celery_jobs c WHERE c.job_id = ANY (p_ids));
    IF p_ids = '{}' THEN RETURN; END IF;
    INSERT INTO awa.erased_tasks (operation_id, key)
    SELECT p_operation, k.key
      FROM awa.job_places j CROSS JOIN LATERAL (
           VALUES (j.metadata #>> '{celery,id}'),
                  ('group ' || (j.metadata #>> '{celery,group}'))) k(key)
     WHERE j.id = ANY (p_ids) AND k.key IS NOT NULL
    ON CONFLICT DO NOTHING;
END $$;

-- Returns whether encoded signatures contain a task that an erasure has noted.
-- index: erased_tasks primary key
CREATE OR REPLACE FUNCTION awa.names_erased_task(p_operation uuid, p_encoded text) RETURNS boolean
LANGUAGE sql STABLE STRICT AS $$
    SELECT EXISTS (
        SELECT FROM regexp_matches(
                   p_encoded, '"task_id": ?"([^"]+)"|([0-9a-f]{8}-[0-9a-f-]{27})', 'g') m
         WHERE EXISTS (SELECT FROM awa.erased_tasks t
                        WHERE t.operation_id = p_operation AND t.key = coalesce(m[1], m[2])
                       OFFSET 0));
$$;

-- Erases the copies of erased tasks in a range of job ids. Returns false if a job was locked.
-- moves: any state -> gone
-- index: the indexes of awa.job_places; the indexes of awa.erase_jobs
-- bound: the range
-- A waiting join stays while its chord has other parts, because it has to report the failure.
CREATE OR REPLACE FUNCTION awa.erase_derived(p_operation uuid, p_from bigint, p_below bigint)
RETURNS boolean
LANGUAGE plpgsql VOLATILE SET enable_seqscan = off AS $$
DECLARE
    canvas constant text[] := '{celery,_call,secret_canvas}';
    earlier bigint[];
    joins record;
    taken record;
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM awa.erasure_filter(p_operation);
    earlier := ARRAY(
        SELECT j.id FROM awa.job_places j
         WHERE j.id >= p_from AND j.id < p_below AND j.state = 'completed'
           AND awa.names_erased_task(p_operation, j.metadata #>> canvas));
    UPDATE awa.ready_entries r SET metadata = r.metadata #- canvas WHERE r.job_id = ANY (earlier);
    UPDATE awa.finished_jobs f SET metadata = f.metadata #- canvas WHERE f.job_id = ANY (earlier);
    SELECT array_agg(j.id ORDER BY j.id) AS ids,
           array_agg(j.id) FILTER (WHERE j.state = 'running') AS running,
           array_agg(j.id) FILTER (WHERE j.state = 'completed') AS completed INTO joins
      FROM (SELECT k.id, k.state, awa.readable_args(k.args) AS args FROM awa.job_places k
             WHERE k.id >= p_from AND k.id < p_below AND k.kind = 'celery.join_chord' OFFSET 0) j
     WHERE (EXISTS (SELECT FROM awa.erased_tasks t WHERE t.operation_id = p_operation
                       AND t.key = 'group ' || (j.args ->> 'group_id'))
            OR awa.names_erased_task(
                   p_operation, encode(awa.from_base64(j.args #>> '{secret_body,0}'), 'escape')))
       AND (j.state IN ('completed', 'failed', 'cancelled') OR NOT EXISTS (
            SELECT FROM awa.celery_parts p
             WHERE p.group_id = j.args ->> 'group_id' AND p.value IS NOT NULL));
    IF joins.ids IS NULL THEN RETURN true; END IF;
    taken := awa.lock_jobs_set(joins.ids, p_ended => true);
    RETURN (SELECT count(*) FILTER (WHERE e.outcome = 'locked') = 0 FROM awa.erase_jobs(
        p_operation, taken.ids, taken.lanes, taken.seqs, taken.slots, taken.rest,
        ARRAY(SELECT unnest(joins.running) INTERSECT SELECT unnest(taken.rest)),
        ARRAY(SELECT unnest(joins.completed) INTERSECT SELECT unnest(taken.rest))) e);
END $$;
