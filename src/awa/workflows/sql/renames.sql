-- A journal knows a child by its kind and a digest of its arguments, with their names. When an
-- operator renames either in jobs, the rename is kept, so that replays of the new code recognize
-- the recorded calls (values/renames.py). It stays after an undo, because it holds both ways.

-- Records the renames that are about to be applied to locked jobs.
-- index: the indexes of awa.locked_rows; task_renames primary key
-- bound: the given rows
-- params: as awa.locked_rows; the new name of each path (the empty path: of the kind)
CREATE OR REPLACE FUNCTION awa.note_renames(
    p_outside bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[], p_renames jsonb)
RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    INSERT INTO awa.task_renames (kind, path, new_name)
    SELECT job.kind, renamed.key, renamed.value
      FROM (SELECT DISTINCT job.kind FROM awa.locked_rows(p_outside, p_lanes, p_seqs, p_slots) job)
           job, jsonb_each_text(p_renames) renamed
     ORDER BY 1, 2 ON CONFLICT DO NOTHING;
END $$;
