-- Returns all that the replays of these workflows need, from one snapshot. `type` is the type of an
-- entry, or one of these:
--   open       step `id` has children that haven't ended
--   stopping   step `id` was given up, and its children can still have an effect; with the id 0,
--              an earlier attempt of the workflow can
--   result     child `number` of step `id` has returned `value`
--   failure    child `number` of step `id` has failed; `value` has its state and error
--   pending    signal `id`, named `key`, was sent at `time_s` and hasn't been received; `compensates`
--              says whether it was skipped
--   too_large  the results of children have `number` bytes, and are left out
-- For an entry, `number` is its digest and `time_s` its wake_at.
-- index: the primary keys of workflow_values and workflow_signals; the indexes of awa.can_continue
-- bound: the entries and signals of each workflow, and p_max_bytes of results
-- params: the workflows, the limit of each, the time (null: now)
CREATE OR REPLACE FUNCTION awa.journal_rows(p_ids bigint[], p_max_bytes bigint[],
                                            p_now timestamptz DEFAULT NULL)
RETURNS TABLE (workflow_id bigint, type text, id bigint, key text, number bigint, time_s float8,
               value text, child_count int, children text, function text, classes text,
               compensates boolean, notes text)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET jit = off AS $$
#variable_conflict use_column
DECLARE
    now_ constant timestamptz := coalesce(p_now, clock_timestamp());
BEGIN
    RETURN QUERY
    SELECT w.id, r.*
      FROM (SELECT u.id, u.max_bytes, (SELECT sum(v.bytes) FROM awa.workflow_values v
                                        WHERE v.workflow_id = u.id) AS bytes
              FROM unnest(p_ids, p_max_bytes) u(id, max_bytes) OFFSET 0) w
     CROSS JOIN LATERAL (
        SELECT s.type, s.id, s.key COLLATE "default", s.digest,
               date_part('epoch', s.wake_at),
               CASE WHEN s.type = 'signal'
                    THEN (SELECT g.payload FROM awa.workflow_signals g
                           WHERE g.workflow_id = w.id AND g.id = s.signal_id)
                    ELSE s.value END::text,
               s.child_count, s.children::text, s.function, s.classes, s.compensates, s.notes
          FROM awa.workflow_steps s WHERE s.workflow_id = w.id
        UNION ALL
        SELECT CASE WHEN v.error IS NULL THEN 'result' ELSE 'failure' END, v.step_id, NULL,
               v.job_id, NULL, coalesce(v.value::text, v.error::text), NULL, NULL, NULL, v.classes,
               NULL, v.notes
          FROM awa.workflow_values v WHERE v.workflow_id = w.id AND w.bytes <= w.max_bytes
        UNION ALL
        SELECT 'too_large', NULL, NULL, w.bytes, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL
         WHERE w.bytes > w.max_bytes
        UNION ALL
        SELECT CASE WHEN f.job_id IS NULL THEN 'open' ELSE 'failure' END, k.step_id, NULL, f.job_id,
               NULL, jsonb_build_object('state', f.state, 'kind', f.error ->> 'kind',
                                        'error', left(f.error ->> 'error', 1000))::text, NULL, NULL,
               NULL, NULL, NULL, NULL
          FROM (SELECT i.step_id, sum(i.delta) AS not_completed FROM awa.workflow_inbox i
                 WHERE i.workflow_id = w.id GROUP BY i.step_id HAVING sum(i.delta) > 0) k
          LEFT JOIN LATERAL (
               SELECT x.* FROM awa.failed_children(k.step_id, now_) x
                WHERE k.not_completed <= (SELECT count(*) FROM awa.failed_children(k.step_id, now_))
               OFFSET 0) f ON true
        UNION ALL
        SELECT 'stopping', c.step_id, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL
          FROM awa.workflow_chores c
         WHERE c.workflow_id = w.id AND c.action IN ('abandon', 'outlast')
        UNION ALL
        SELECT 'pending', g.id, g.name, NULL, date_part('epoch', g.sent_at), g.payload::text, NULL,
               NULL, NULL, g.classes, g.was_skipped, NULL
          FROM awa.kept_signals(w.id) g) r;
END $$;

-- As awa.journal_rows, for the workers of schemas 31 and 32, which know no notes.
CREATE OR REPLACE FUNCTION awa.read_journals(p_ids bigint[], p_max_bytes bigint[],
                                             p_now timestamptz DEFAULT NULL)
RETURNS TABLE (workflow_id bigint, type text, id bigint, key text, number bigint, time_s float8,
               value text, child_count int, children text, function text, classes text,
               compensates boolean)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY SELECT j.workflow_id, j.type, j.id, j.key, j.number, j.time_s, j.value,
                        j.child_count, j.children, j.function, j.classes, j.compensates
                   FROM awa.journal_rows(p_ids, p_max_bytes, p_now) j WHERE j.type <> 'stopping';
END $$;

-- As awa.journal_rows, for the workers of schema 30, which know neither rounds nor kept signals.
CREATE OR REPLACE FUNCTION awa.load_journals(p_ids bigint[], p_max_bytes bigint[],
                                             p_now timestamptz DEFAULT NULL)
RETURNS TABLE (workflow_id bigint, type text, id bigint, key text, number bigint, time_s float8,
               value text, child_count int, children text)
LANGUAGE sql STABLE AS $$
    SELECT j.workflow_id, j.type, j.id, j.key, j.number, j.time_s, j.value, j.child_count,
           j.children
      FROM awa.journal_rows(p_ids, p_max_bytes, p_now) j
     WHERE CASE j.type WHEN 'handled' THEN j.key !~ E'^#\\d+!$'
                       WHEN 'pending' THEN NOT j.compensates ELSE j.type <> 'stopping' END;
$$;
