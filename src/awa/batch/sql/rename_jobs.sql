-- Returns the concurrency key of a debounced job for a new kind, as core/tasks/debounce.py writes it.
-- Null if the key is a digest, or an older job of the key is open, which the newer has to cancel.
-- index: older_debounced_jobs (key)
CREATE OR REPLACE FUNCTION awa.renamed_debounce_key(p_recipe bytea, p_queue text, p_key text,
                                                    p_old_kind text, p_kind text) RETURNS text
LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    prefix constant text := 'debounce:' || p_old_kind || ':';
    renamed constant text := 'debounce:' || p_kind || ':' || substr(p_key, length(prefix) + 1);
BEGIN
    IF NOT (awa.is_debounced(p_recipe) AND starts_with(p_key, prefix)) OR length(renamed) > 200
    THEN
        RETURN NULL;
    END IF;
    RETURN CASE WHEN NOT EXISTS (SELECT FROM awa.older_debounced_jobs x
                                  WHERE x.key = awa.held_key(p_recipe, p_queue)) THEN renamed END;
END $$;

-- Gives locked jobs another kind, and the unique keys of that kind.
-- moves: the moves of awa.apply_edits
-- index: the indexes of awa.locked_rows and awa.apply_edits
-- bound: the given rows
-- params: the result of awa.lock_jobs_set in this transaction; the new kind
-- Returns the same as awa.apply_edits. Jobs of that kind are skipped as noop.
CREATE OR REPLACE FUNCTION awa.rename_jobs(
    p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_kind text)
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    outside constant bigint[] := awa.outside_lanes(p_ids, p_lanes);
BEGIN
    PERFORM awa.note_renames(outside, p_lanes, p_seqs, p_slots, jsonb_build_object('', p_kind));
    RETURN QUERY SELECT * FROM awa.apply_edits(ARRAY(
        SELECT e FROM awa.locked_rows(outside, p_lanes, p_seqs, p_slots) j
         CROSS JOIN LATERAL (
               SELECT d.key, CASE WHEN d.key IS NULL
                      THEN awa.changed_recipe(j.unique_key, j.kind, p_kind, j.args, j.args)
                      ELSE substr(j.unique_key, 1, 2) || awa.key_in_scope(
                          j.unique_key, p_kind, NULL, jsonb_build_object('key', p_kind || ' '
                              || replace(d.key, awa.scope_suffix(j.unique_key), '')), now())
                      END AS uniqueness
                 FROM (SELECT awa.renamed_debounce_key(j.unique_key, j.queue, j.concurrency_key,
                                                       j.kind, p_kind) OFFSET 0) d(key) OFFSET 0) n
         CROSS JOIN LATERAL awa.edit_of(
               j, CASE j.kind WHEN p_kind THEN 'noop' END, p_kind, NULL,
               coalesce(n.uniqueness, j.unique_key), coalesce(n.key, j.concurrency_key),
               j.concurrency_limit) e));
END $$;
