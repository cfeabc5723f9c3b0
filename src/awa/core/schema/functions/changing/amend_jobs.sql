-- Returns one row: the tags and the maximum number of attempts that awa.amend_jobs gives a job, its
-- outcome, and the changes that restore it.
-- params: the changes; then the job's current values
CREATE OR REPLACE FUNCTION awa.amendment_of(p_changes jsonb, p_state text, p_tags text[],
                                            p_max_attempts smallint, p_attempt smallint)
RETURNS TABLE (tags text[], max_attempts smallint, outcome text, detail text, before jsonb)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT k.tags, k.max_attempts,
           CASE WHEN p_state = 'waiting_external' THEN p_state
                WHEN p_max_attempts <> (p_changes ->> 'instead_of')::int THEN 'changed_since'
                WHEN a.added = '{}' AND a.removed = '{}' AND k.max_attempts = p_max_attempts
                     THEN 'noop'
                WHEN a.added <> '{}' AND cardinality(k.tags) > a.tags_max THEN 'too_many_tags'
                ELSE 'moved' END,
           format('the job would have more than %s tags', a.tags_max),
           jsonb_strip_nulls(jsonb_build_object(
               'without_tags', nullif(a.added, '{}'), 'with_tags', nullif(a.removed, '{}'),
               'tag_places', (SELECT array_agg(array_position(p_tags, t)) FROM unnest(a.removed) t),
               'max_attempts', nullif(p_max_attempts, k.max_attempts),
               'instead_of', nullif(k.max_attempts, p_max_attempts)))
      FROM (SELECT ARRAY(SELECT t FROM jsonb_array_elements_text(p_changes -> 'with_tags') t
                          WHERE t <> ALL (p_tags)) AS added,
                   ARRAY(SELECT t FROM unnest(p_tags) t
                          WHERE p_changes -> 'without_tags' ? t) AS removed,
                   100 AS tags_max OFFSET 0) a
     CROSS JOIN LATERAL (
           SELECT ARRAY(SELECT v.t FROM (
                            SELECT t, n, 0 AS nth FROM unnest(p_tags) WITH ORDINALITY u(t, n)
                             WHERE t <> ALL (a.removed)
                            UNION ALL
                            SELECT t, (p_changes -> 'tag_places' -> (n::int - 1))::int - n, n
                              FROM jsonb_array_elements_text(p_changes -> 'with_tags')
                                   WITH ORDINALITY u(t, n)
                             WHERE t = ANY (a.added)) v
                         ORDER BY v.n, v.nth) AS tags,
                  greatest(coalesce((p_changes ->> 'max_attempts')::int, p_max_attempts),
                           p_attempt + 1)::smallint AS max_attempts OFFSET 0) k;
END;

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
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_hashjoin = off
SET enable_mergejoin = off AS $$
#variable_conflict use_column
DECLARE
    outside constant bigint[] := awa.outside_lanes(p_ids, p_lanes);
BEGIN
    PERFORM awa.require_read_committed();
    RETURN QUERY
    WITH alike AS MATERIALIZED (  -- jobs with the same values change in the same way
        SELECT o.ids, o.addresses, o.lanes, o.seqs, o.slot, o.attempt, o.source, n.*,
               CASE o.source WHEN 'deferred' THEN awa.lane_for(o.queue, o.priority) END AS lane_id
          FROM (SELECT source, state, tags, max_attempts, attempt, queue, priority, slot,
                       array_agg(job_id) AS ids, array_agg(address) AS addresses,
                       array_agg(lane_id) AS lanes, array_agg(lane_seq) AS seqs
                  FROM awa.locked_rows(outside, p_lanes, p_seqs, p_slots)
                 WHERE source <> 'finished' GROUP BY 1, 2, 3, 4, 5, 6, 7, 8) o
         CROSS JOIN LATERAL awa.amendment_of(p_changes, o.state, coalesce(o.tags, '{}'),
                                             o.max_attempts, o.attempt) n
    ), new AS MATERIALIZED (
        SELECT unnest(n.addresses) AS address, unnest(n.lanes) AS lane_id, unnest(n.seqs) AS seq,
               n.slot, n.source, nullif(n.tags, '{}') AS tags, n.max_attempts
          FROM alike n WHERE n.outcome = 'moved'
    ), ready AS (
        UPDATE awa.ready_entries r SET tags = n.tags, max_attempts = n.max_attempts
          FROM new n WHERE n.source = 'lane' AND r.slot = n.slot AND r.ctid = n.address
           -- With the slot, the planner may prefer an index to the row address.
           AND r.lane_id = n.lane_id AND r.lane_seq = n.seq
    ), deferred AS (
        UPDATE awa.deferred_jobs d SET tags = n.tags, max_attempts = n.max_attempts
          FROM new n WHERE n.source = 'deferred' AND d.ctid = n.address
    )
    SELECT unnest(n.ids), n.outcome, CASE n.outcome WHEN 'too_many_tags' THEN n.detail END,
           CASE n.outcome WHEN 'moved' THEN n.before END, NULL::bigint,
           unnest(array_replace(n.lanes, NULL, n.lane_id)), unnest(n.seqs), n.slot, n.attempt
      FROM alike n;
END $$;
