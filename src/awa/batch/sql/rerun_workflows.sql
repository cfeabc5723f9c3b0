-- Returns the results of a step's children, and the failures that its workflow has handled.
-- index: workflow_values primary key, workflow_steps (workflow_id, key)
CREATE OR REPLACE FUNCTION awa.values_of_step(p_workflow bigint, p_step bigint, p_key text)
RETURNS TABLE (job_id bigint, bytes int, value json, error jsonb, classes text, notes text)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT v.job_id, v.bytes, v.value, v.error, v.classes, v.notes FROM awa.workflow_values v
     WHERE v.workflow_id = p_workflow AND v.step_id = p_step AND v.error IS NULL
    UNION ALL
    SELECT (f -> 'job_id')::bigint, 0, NULL, f - 'job_id', NULL, NULL
      FROM awa.workflow_steps h, jsonb_array_elements(h.value::jsonb) f
     WHERE h.workflow_id = p_workflow AND h.key = p_key || '!' OFFSET 0;
END;

-- As awa.rerun_jobs, and gives each copy the journal of its workflow up to a step. Also returns the
-- refusals of awa.cut_journal.
-- index: the indexes of awa.rerun_jobs and awa.cut_journal; workflow_values and workflow_signals
--        primary keys
-- bound: the journals of the given jobs
-- One statement, whose snapshot is older than the snapshot of awa.rerun_jobs: if that still finds a
-- job, retention hadn't begun to delete its journal. The jobs of inherited on_cancel are withdrawn.
-- The failures of inherited children become values, through which an erasure finds them. A failed
-- workflow hasn't enqueued the follow-ups of its steps, so its copy does. A copy gets an entry
-- for each of its originals, whose job ID or idempotency key its kept calls may have.
CREATE OR REPLACE FUNCTION awa.rerun_workflows(
    p_ids bigint[], p_step text, p_queue text, p_priority int, p_spread_s float8, p_done bigint,
    p_total bigint, p_start timestamptz) RETURNS SETOF awa.change_result
LANGUAGE sql VOLATILE SET enable_seqscan = off SET enable_bitmapscan = off AS $$
    WITH cuts AS MATERIALIZED (
        SELECT u.id, c.refusal, c.kept, c.last_round, c.last_events, f.state, f.rerun_of
          FROM unnest(p_ids) u(id) CROSS JOIN LATERAL awa.cut_journal(u.id, p_step) c
          LEFT JOIN LATERAL (SELECT x.state, x.metadata ->> '_awa_rerun_of' AS rerun_of
                               FROM awa.finished_jobs x WHERE x.job_id = u.id OFFSET 0) f ON true
    ), results AS MATERIALIZED (
        SELECT * FROM awa.rerun_jobs(ARRAY(SELECT id FROM cuts WHERE refusal IS NULL ORDER BY id),
                                     p_queue, p_priority, p_spread_s, p_done, p_total, p_start)
    ), copies AS MATERIALIZED (
        SELECT k.*, (r.before -> 'copy_id')::bigint AS copy_id  -- full: no nested loop
          FROM cuts k FULL JOIN results r ON r.job_id = k.id
    ), kept AS MATERIALIZED (
        SELECT c.copy_id, nextval('awa.workflow_step_ids') AS new_id, s.*,
               CASE WHEN s.id = c.last_round THEN c.last_events ELSE s.value END AS new_value,
               CASE WHEN c.state = 'failed' THEN s.notes
                    ELSE awa.inherited_notes(s.notes) END AS new_notes
          FROM copies c
         CROSS JOIN LATERAL (SELECT x.* FROM awa.workflow_steps x
                              WHERE x.workflow_id = c.id AND array_position(c.kept, x.id) > 0
                                AND c.copy_id IS NOT NULL ORDER BY x.id) s
    ), steps AS (
        INSERT INTO awa.workflow_steps
               (id, workflow_id, key, type, value, notes, recorded_at, digest, wake_at, signal_id,
                child_count, children, function, classes, compensates, branch)
        SELECT new_id, copy_id, key, type, new_value, new_notes, recorded_at, digest, wake_at,
               signal_id, child_count, children, function, classes, compensates, branch
          FROM kept
    ), originals AS (
        SELECT c.copy_id, k.key, max(k.notes) AS notes FROM copies c CROSS JOIN LATERAL (
               SELECT '#original' || c.id || '!',
                      json_build_object('created_at', j.created_at)::text
                 FROM awa.find_job(c.id) j
               UNION ALL
               -- A copy that 0.9.0 or older made has no entry for its own original.
               SELECT '#original' || c.rerun_of || '!', NULL WHERE c.rerun_of IS NOT NULL
               UNION ALL
               SELECT x.key, x.notes FROM awa.workflow_steps x
                WHERE x.workflow_id = c.id AND x.key ~ '^#original[0-9]+!$') k(key, notes)
         WHERE c.copy_id IS NOT NULL AND cardinality(c.kept) > 0
         GROUP BY c.copy_id, k.key
    ), markers AS (
        INSERT INTO awa.workflow_steps (workflow_id, key, type, value, notes, recorded_at)
        SELECT copy_id, key, 'handled', '[]', o.notes, now()
          FROM (SELECT copy_id, key || '!' FROM kept WHERE function = 'awa.on_cancel'
                UNION SELECT copy_id, key FROM originals
                EXCEPT SELECT copy_id, key FROM kept WHERE type = 'handled') w(copy_id, key)
          LEFT JOIN originals o USING (copy_id, key)
    ), child_values AS (
        INSERT INTO awa.workflow_values
               (workflow_id, step_id, job_id, bytes, value, error, classes, notes)
        SELECT k.copy_id, k.new_id, v.*
          FROM kept k, awa.values_of_step(k.workflow_id, k.id, k.key) v WHERE k.type = 'children'
    ), signals AS (
        INSERT INTO awa.workflow_signals (workflow_id, id, sent_at, sent_by, name, payload, classes)
        SELECT k.copy_id, g.id, g.sent_at, g.sent_by, g.name, g.payload, g.classes
          FROM kept k CROSS JOIN LATERAL (SELECT x.* FROM awa.workflow_signals x
                WHERE x.workflow_id = k.workflow_id AND x.id = k.signal_id OFFSET 0) g
         WHERE k.type = 'signal'
    )
    SELECT * FROM results
    UNION ALL
    SELECT r.* FROM cuts c, awa.not_moved(c.id, c.refusal) r WHERE c.refusal IS NOT NULL;
$$;
