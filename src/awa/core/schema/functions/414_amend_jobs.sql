-- Changes the tags or max_attempts of locked waiting jobs. The jobs keep their positions.
-- moves: available | scheduled | retryable -> the same
-- index: ready_entries (lane_id, lane_seq), deferred_jobs primary key
-- bound: the given rows
-- params: the result of awa.lock_waiting in this transaction (null positions: deferred); an object
--         with any of with_tags (to add), without_tags (to remove) and max_attempts. With
--         instead_of, only jobs with this maximum number of attempts get the new one.
--         tag_places are the positions of with_tags among the job's tags (default: at the end).
-- Returns for each job
-- - moved, with `before`, the object that restores it, and its place;
-- - noop, too_many_tags, changed_since (see instead_of) or waiting_external, which change nothing.
CREATE OR REPLACE FUNCTION awa.amend_jobs(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_changes jsonb)
RETURNS TABLE (job_id bigint, outcome text, detail text, before jsonb, holder bigint,
               lane_id int, lane_seq bigint, slot smallint, attempt smallint)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
    tags_max constant int := 100;
    with_tags constant text[]
        := ARRAY(SELECT jsonb_array_elements_text(coalesce(p_changes -> 'with_tags', '[]')));
    without_tags constant text[]
        := ARRAY(SELECT jsonb_array_elements_text(coalesce(p_changes -> 'without_tags', '[]')));
    new_max constant int := p_changes ->> 'max_attempts';
    instead_of constant int := p_changes ->> 'instead_of';
BEGIN
    PERFORM awa.require_read_committed();
    RETURN QUERY
    WITH given AS MATERIALIZED (
        SELECT * FROM unnest(p_ids, p_lanes, p_seqs, p_slots) u(id, lane_id, lane_seq, slot)
    ), old AS MATERIALIZED (
        SELECT g.*, 'available' AS state, r.tags, r.max_attempts, r.attempt, NULL::text AS queue,
               NULL::smallint AS priority
          FROM given g
         CROSS JOIN LATERAL (SELECT e.tags, e.max_attempts, e.attempt FROM awa.ready_entries e
                              WHERE e.slot = g.slot AND e.lane_id = g.lane_id
                                AND e.lane_seq = g.lane_seq OFFSET 0) r
        UNION ALL
        SELECT g.*, d.state, d.tags, d.max_attempts, d.attempt, d.queue, d.priority
          FROM given g
         CROSS JOIN LATERAL (SELECT x.* FROM awa.deferred_jobs x WHERE x.job_id = g.id OFFSET 0) d
         WHERE g.lane_id IS NULL
    ), new AS MATERIALIZED (
        SELECT o.*, k.tags AS new_tags, k.max_attempts AS new_max_attempts, k.added, k.removed,
               CASE WHEN o.state = 'waiting_external' THEN 'waiting_external'
                    WHEN o.max_attempts <> instead_of THEN 'changed_since'
                    WHEN k.added = '{}' AND k.removed = '{}' AND k.max_attempts = o.max_attempts
                         THEN 'noop'
                    WHEN k.added <> '{}' AND cardinality(k.tags) > tags_max THEN 'too_many_tags'
                    ELSE 'moved' END AS outcome
          FROM old o
         CROSS JOIN LATERAL (
               SELECT a.*, ARRAY(
                          SELECT v.t FROM (
                              SELECT t, n, 0 AS nth FROM unnest(o.tags) WITH ORDINALITY u(t, n)
                               WHERE t <> ALL (without_tags)
                              UNION ALL
                              SELECT t, (p_changes -> 'tag_places' -> (n::int - 1))::int - n, n
                                FROM unnest(with_tags) WITH ORDINALITY u(t, n)
                               WHERE t = ANY (a.added)) v
                           ORDER BY v.n, v.nth) AS tags,
                      greatest(coalesce(new_max, o.max_attempts), o.attempt + 1)::smallint
                          AS max_attempts
                 FROM (SELECT ARRAY(SELECT t FROM unnest(with_tags) t
                                     WHERE t <> ALL (coalesce(o.tags, '{}'))) AS added,
                              ARRAY(SELECT t FROM unnest(o.tags) t
                                     WHERE t = ANY (without_tags)) AS removed) a
               OFFSET 0) k
    ), ready AS (
        UPDATE awa.ready_entries r SET tags = nullif(n.new_tags, '{}'),
               max_attempts = n.new_max_attempts
          FROM new n
         WHERE n.outcome = 'moved' AND r.slot = n.slot AND r.lane_id = n.lane_id
           AND r.lane_seq = n.lane_seq
    ), deferred AS (
        UPDATE awa.deferred_jobs d SET tags = nullif(n.new_tags, '{}'),
               max_attempts = n.new_max_attempts
          FROM new n WHERE n.outcome = 'moved' AND n.lane_id IS NULL AND d.job_id = n.id
    ), lanes AS MATERIALIZED (
        SELECT k.queue, k.priority, awa.lane_for(k.queue, k.priority) AS lane_id
          FROM (SELECT DISTINCT n.queue, n.priority FROM new n WHERE n.lane_id IS NULL) k
    )
    SELECT n.id, n.outcome,
           CASE n.outcome WHEN 'too_many_tags'
               THEN format('the job would have more than %s tags', tags_max) END,
           CASE n.outcome WHEN 'moved' THEN jsonb_strip_nulls(jsonb_build_object(
               'without_tags', nullif(n.added, '{}'), 'with_tags', nullif(n.removed, '{}'),
               'tag_places', (SELECT array_agg(array_position(n.tags, t)) FROM unnest(n.removed) t),
               'max_attempts', CASE WHEN n.new_max_attempts <> n.max_attempts
                                    THEN n.max_attempts END,
               'instead_of', CASE WHEN n.new_max_attempts <> n.max_attempts
                                  THEN n.new_max_attempts END)) END,
           NULL::bigint, coalesce(n.lane_id, l.lane_id), n.lane_seq, n.slot, n.attempt
      FROM new n
      LEFT JOIN lanes l ON n.lane_id IS NULL AND l.queue = n.queue AND l.priority = n.priority;
END $$;
