-- As awa.lock_waiting_set, but with p_ended also locks ended jobs.
-- index: finished_jobs primary key; the indexes of awa.lock_waiting_set
-- bound: the given rows; rows locked by others are left out
-- Ended jobs come first: one that is retried in between is then found in its lane.
CREATE OR REPLACE FUNCTION awa.lock_jobs_set(
    p_ids bigint[], p_lanes int[] DEFAULT NULL, p_seqs bigint[] DEFAULT NULL,
    p_slots smallint[] DEFAULT NULL, p_ended boolean DEFAULT false,
    OUT ids bigint[], OUT lanes int[], OUT seqs bigint[], OUT slots smallint[], OUT rest bigint[])
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    ended bigint[];
BEGIN
    IF p_ended THEN
        PERFORM awa.require_read_committed();
        SELECT array_agg(k.job_id) INTO ended
          FROM (SELECT f.job_id FROM awa.finished_jobs f WHERE f.job_id = ANY (p_ids)
                 ORDER BY f.job_id FOR UPDATE SKIP LOCKED) k;
        PERFORM awa.pause_point('change.after_ended');
        SELECT * INTO p_ids, p_lanes, p_seqs, p_slots
          FROM awa.without_jobs(p_ids, p_lanes, p_seqs, p_slots, ended);
    END IF;
    SELECT k.* INTO ids, lanes, seqs, slots, rest
      FROM awa.lock_waiting_set(p_ids, p_lanes, p_seqs, p_slots) k;
    IF ended IS NOT NULL THEN
        ids := ids || ended;
        lanes := lanes || array_fill(NULL::int, ARRAY[cardinality(ended)]);
        seqs := seqs || array_fill(NULL::bigint, ARRAY[cardinality(ended)]);
        slots := slots || array_fill(NULL::smallint, ARRAY[cardinality(ended)]);
    END IF;
END $$;
