-- Deletes jobs in any state, with everything that is stored about them.
-- moves: any state -> gone
-- index: ready_entries (lane_id, lane_seq); primary keys; the indexes of the functions that it
--        calls
-- bound: the given rows
-- params: the erasure; the result of awa.lock_jobs_set in this transaction (null positions: not in
--         a lane); the other jobs of the chunk, and which of them the caller has seen running or
--         completed
-- Returns for each job moved, not_found, or locked: it is being claimed, ended or changed, and the
-- caller has to check it again.
CREATE OR REPLACE FUNCTION awa.erase_jobs(
    p_operation uuid, p_ids bigint[], p_lanes int[], p_seqs bigint[], p_slots smallint[],
    p_rest bigint[], p_running bigint[], p_completed bigint[])
RETURNS TABLE (job_id bigint, outcome text)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
#variable_conflict use_column
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    busy bigint[];
    taken record;
    erased bigint[];
    others bigint[];
    gone bigint[];
    first_workflow bigint;
BEGIN
    PERFORM awa.require_read_committed();
    PERFORM awa.erase_unmatched(p_ids || p_running || p_completed);
    PERFORM awa.note_erased_tasks(p_operation, p_ids || p_running || p_completed);
    -- A workflow that has just continued as new has no journal, but may have children.
    first_workflow := (SELECT min(j.id) FROM (SELECT k.id, k.metadata FROM awa.stored_jobs k
                                               WHERE k.id = ANY (p_ids || p_running || p_completed)
                                              OFFSET 0) j WHERE j.metadata ? '_awa_workflow');
    -- A response locks its callback and then waits for the job, so waiting here could deadlock.
    busy := ARRAY(SELECT c.job_id FROM awa.callbacks c
                   WHERE c.job_id = ANY (p_ids) AND c.callback_id NOT IN (
                         SELECT k.callback_id FROM awa.callbacks k WHERE k.job_id = ANY (p_ids)
                            FOR UPDATE SKIP LOCKED));
    taken := awa.without_jobs(p_ids, p_lanes, p_seqs, p_slots, busy);
    p_completed := p_completed || ARRAY(
        SELECT f.job_id FROM (SELECT x.job_id, x.state FROM awa.finished_jobs x
                               WHERE x.job_id = ANY (awa.outside_lanes(taken.ids, taken.lanes))
                              OFFSET 0) f WHERE f.state = 'completed');
    IF cardinality(p_completed) > 0 THEN erased := awa.erase_completed(p_completed); END IF;
    PERFORM awa.delete_jobs(own_txid, taken.ids, taken.lanes, taken.seqs, taken.slots);
    -- Last, because a cancelled job passes its place to a parked one, which must not be erased yet.
    -- Its attempt ends here, so the database rejects whatever the handler reports later.
    IF cardinality(p_running) > 0 THEN
        others := ARRAY(SELECT c.job_id FROM awa.cancel_running(p_running) c);
        PERFORM awa.delete_jobs(own_txid, others);
    END IF;
    erased := ARRAY(SELECT unnest(erased || others) UNION SELECT unnest(taken.ids));
    others := ARRAY(SELECT unnest(p_rest || busy) EXCEPT SELECT unnest(erased));
    gone := awa.gone_jobs(others);
    INSERT INTO awa.descendant_searches AS search (operation_id, after_id)
    SELECT p_operation, min(w.id)
      FROM unnest(awa.with_journal(erased || gone) || first_workflow) w(id)
    HAVING min(w.id) IS NOT NULL
    ON CONFLICT (operation_id) DO UPDATE SET after_id = least(search.after_id, excluded.after_id);
    PERFORM awa.erase_traces(p_operation, erased || gone);
    PERFORM awa.pause_point('erase.before_end');
    RETURN QUERY
    SELECT unnest(erased), 'moved'
    UNION ALL SELECT unnest(gone), 'not_found'
    UNION ALL (SELECT unnest(others), 'locked' EXCEPT SELECT unnest(gone), 'locked');
END $$;

-- Returns the workflow that has started a job, as a child or with awa.on_cancel, or null.
CREATE OR REPLACE FUNCTION awa.workflow_of(p_metadata jsonb) RETURNS bigint
LANGUAGE sql IMMUTABLE PARALLEL SAFE
    RETURN CASE WHEN p_metadata ->> '_awa_parent' ~ '^[0-9]{1,18}$'
                THEN (p_metadata ->> '_awa_parent')::bigint
                WHEN p_metadata ->> '_awa_compensates' ~ '^[0-9]{1,18}$'
                THEN (p_metadata ->> '_awa_compensates')::bigint END;

-- Deletes the arguments of these jobs from the reports of unmatched values.
-- index: the indexes of awa.job_places; unmatched_values primary key
-- bound: the given jobs, for each argument that has a report
CREATE OR REPLACE FUNCTION awa.erase_unmatched(p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    report record;
    keys text[];
BEGIN
    FOR report IN
        SELECT o.filter #>> '{args_in,path}' AS path, array_agg(o.id) AS operations
          FROM awa.batch_operations o
         WHERE o.filter ? 'args_in' AND o.op_kind <> 'erase'
           AND EXISTS (SELECT FROM awa.unmatched_values u WHERE u.operation_id = o.id)
         GROUP BY 1
    LOOP
        keys := ARRAY(SELECT awa.listed_key(j.args, report.path) FROM awa.job_places j
                       WHERE j.id = ANY (p_ids));
        DELETE FROM awa.unmatched_values u
         WHERE u.operation_id = ANY (report.operations) AND u.value = ANY (keys);
    END LOOP;
END $$;

-- Removes completed jobs from the lanes and from the totals, and returns them.
-- index: the indexes of awa.drop_completed; activity_totals primary key
-- bound: the given rows
-- A total may be too low until the leader has counted the latest completions.
CREATE OR REPLACE FUNCTION awa.erase_completed(p_ids bigint[]) RETURNS bigint[]
LANGUAGE sql VOLATILE AS $$
    WITH gone AS MATERIALIZED (
        SELECT * FROM awa.drop_completed(p_ids)
    ), noted AS (
        INSERT INTO awa.activity_totals AS t (slot, scope, name, outcome, jobs)
        SELECT g.slot, CASE WHEN g.queue IS NULL THEN 'kind' ELSE 'queue' END,
               coalesce(g.queue, g.kind), 'completed', -count(*)
          FROM gone g WHERE g.slot IS NOT NULL GROUP BY g.slot, GROUPING SETS (g.queue, g.kind)
        ON CONFLICT (slot, scope, name, outcome) DO UPDATE SET jobs = t.jobs + excluded.jobs
    )
    SELECT ARRAY(SELECT g.job_id FROM gone g);
$$;

-- Deletes locked jobs, and frees their keys and places.
-- moves: any state but running -> gone
-- index: ready_entries (lane_id, lane_seq); deferred_jobs, finished_jobs and unique_keys primary
--        keys
-- bound: the given rows
-- params: the transaction id; the result of awa.lock_jobs_set (null positions: not in a lane)
CREATE OR REPLACE FUNCTION awa.delete_jobs(
    p_txid xid8, p_ids bigint[], p_lanes int[] DEFAULT NULL, p_seqs bigint[] DEFAULT NULL,
    p_slots smallint[] DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    outside constant bigint[] := awa.outside_lanes(p_ids, p_lanes);
    keyed record;
BEGIN
    SELECT array_agg(j.job_id) AS ids, array_agg(j.queue) AS queues,
           array_agg(j.unique_key) AS uniqueness_list, array_agg(j.concurrency_key) AS keys,
           array_agg(j.parent_step) AS steps,
           array_agg(CASE j.source WHEN 'finished' THEN j.state ELSE 'cancelled' END) AS states
      INTO keyed FROM awa.locked_jobs(outside, p_lanes, p_seqs, p_slots) j
     WHERE num_nonnulls(j.unique_key, j.concurrency_key, j.parent_step) > 0;
    DELETE FROM awa.deferred_jobs d
     WHERE d.ctid = ANY (ARRAY(SELECT x.ctid FROM awa.deferred_jobs x
                                WHERE x.job_id = ANY (outside) ORDER BY x.job_id));
    DELETE FROM awa.finished_jobs f WHERE f.job_id = ANY (outside);
    PERFORM awa.leave_lanes(p_lanes, p_seqs, p_slots, 'cancelled');
    IF keyed.ids IS NOT NULL THEN
        PERFORM awa.release_keys(keyed.ids, keyed.uniqueness_list, keyed.queues);
        PERFORM awa.release_places(p_txid, keyed.ids, keyed.keys);
        PERFORM awa.admit(p_txid, keyed.keys);  -- sequential jobs hold up a key without a place
        PERFORM awa.forget_children(keyed.ids, keyed.steps, keyed.states, NULL);
    END IF;
END $$;

-- Returns the given ids that belong to no job. It reads all tables in one snapshot.
-- index: the indexes of awa.lane_states_of; primary keys
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.gone_jobs(p_ids bigint[]) RETURNS bigint[]
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    IF p_ids = '{}' THEN RETURN p_ids; END IF;
    RETURN ARRAY(
        SELECT unnest(p_ids)
        EXCEPT SELECT d.job_id FROM awa.deferred_jobs d WHERE d.job_id = ANY (p_ids)
        EXCEPT SELECT f.job_id FROM awa.finished_jobs f WHERE f.job_id = ANY (p_ids)
        EXCEPT SELECT s.job_id FROM awa.lane_states_of(p_ids) s
                WHERE s.state NOT IN ('left', 'recorded'));
END $$;

-- Removes what is still stored about jobs that are gone.
-- index: each table's index on job_id; owed_follow_ups, which is small, has none
-- bound: the given jobs; the bound of awa.erase_records
CREATE OR REPLACE FUNCTION awa.erase_traces(p_operation uuid, p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    IF p_ids = '{}' THEN RETURN; END IF;
    p_ids := ARRAY(SELECT unnest(p_ids) ORDER BY 1);
    PERFORM awa.erase_copies(p_ids, NULL);
    PERFORM awa.erase_journals(p_ids);
    DELETE FROM awa.job_results r WHERE r.job_id = ANY (p_ids);
    PERFORM awa.celery_erase(p_ids);
    DELETE FROM awa.callbacks c WHERE c.job_id = ANY (p_ids);
    DELETE FROM awa.attempts a WHERE a.job_id = ANY (p_ids);
    DELETE FROM awa.handler_stacks s WHERE s.job_id = ANY (p_ids);
    DELETE FROM awa.owed_follow_ups o WHERE p_ids[width_bucket(o.job_id, p_ids)] = o.job_id;
    WITH kept AS (
        DELETE FROM awa.kept_unique_keys k WHERE k.job_id = ANY (p_ids) RETURNING k.key, k.job_id
    )
    DELETE FROM awa.unique_keys u
     WHERE u.ctid = ANY (ARRAY(SELECT (SELECT x.ctid FROM awa.unique_keys x
                                        WHERE x.key = k.key AND x.job_id = k.job_id) FROM kept k));
    PERFORM awa.erase_records(p_operation, p_ids, NULL);
    IF awa.is_awaited() THEN PERFORM awa.announce_ends(p_ids); END IF;
END $$;

-- Overwrites the older copies of jobs that an erasure doesn't list, and removes all traces of jobs
-- that were already deleted.
-- index: the indexes of awa.lane_states_of and awa.erase_traces
-- bound: the given jobs
CREATE OR REPLACE FUNCTION awa.erase_leftovers(p_operation uuid, p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.require_read_committed();
    -- By position, because a job that exists can get a new row at any moment.
    PERFORM awa.erase_copies(p_ids, ARRAY(SELECT s.lane_seq FROM awa.lane_states_of(p_ids) s
                                           WHERE s.state IN ('left', 'recorded')));
    PERFORM awa.erase_traces(p_operation, awa.gone_jobs(p_ids));
END $$;
