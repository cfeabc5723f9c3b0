-- As awa.apply_changes, for changes after which ended jobs wait again, or jobs get another queue.
-- moves: failed | cancelled -> available | scheduled | retryable | waiting_external
-- index: the indexes of the functions that it calls
-- bound: the given rows
-- Returns a result for each job: `moved`, or that of awa.refuse_families or awa.refuse_duplicates.
-- The first can refuse workflows (jobs with a journal) and their children, and the second jobs with
-- a unique key. It comes second because it takes the keys, which a refused job must not hold.
-- A job that waits for its callback again gets the response that has arrived in the meantime,
-- unless awa.refuse_waits refuses it.
-- `has_children` means that some of the revived jobs are themselves children of a workflow.
CREATE OR REPLACE FUNCTION awa.revive_jobs(p_changes awa.job_change[])
RETURNS SETOF awa.change_result
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    revived record;
    workflows bigint[];
    refused awa.change_result[];
BEGIN
    SELECT array_agg(c.job_id) FILTER (WHERE c.source = 'finished') AS ids,
           bool_or(c.parent_step IS NOT NULL AND c.source = 'finished') AS has_children,
           bool_or(c.unique_key IS NOT NULL) AS has_keys,
           array_agg(c.callback_id) FILTER (WHERE c.state = 'waiting_external') AS callbacks
      INTO revived FROM unnest(p_changes) c
     WHERE awa.is_revival(c.source, c.target) OR c.target <> 'finished' AND c.queue <> c.old_queue;
    IF revived.callbacks IS NOT NULL THEN
        refused := ARRAY(SELECT r FROM awa.refuse_waits(revived.callbacks) r);
        p_changes := awa.without_changes(p_changes, refused);
    END IF;
    workflows := awa.with_journal(revived.ids);
    IF workflows <> '{}' OR revived.has_children THEN
        refused := refused || ARRAY(SELECT r FROM awa.refuse_families(workflows, p_changes) r);
        p_changes := awa.without_changes(p_changes, refused);
    END IF;
    IF revived.has_keys THEN
        refused := refused || ARRAY(SELECT r FROM awa.refuse_duplicates(p_changes) r);
        p_changes := awa.without_changes(p_changes, refused);
    END IF;
    IF revived.has_children THEN PERFORM awa.await_keys(p_changes); END IF;
    IF EXISTS (SELECT FROM unnest(p_changes) c WHERE c.parent_step IS NOT NULL) THEN
        p_changes := awa.keep_to_windows(p_changes);
    END IF;
    RETURN QUERY SELECT * FROM unnest(refused) UNION ALL SELECT * FROM awa.apply_changes(p_changes);
    IF workflows <> '{}' THEN PERFORM awa.resume_workflows(workflows, p_changes); END IF;
    IF revived.callbacks IS NOT NULL THEN
        PERFORM awa.apply_callbacks(own_txid, revived.callbacks);
    END IF;
END $$;

-- Returns whether an awa.job_change with this source and target makes an ended job wait again.
CREATE OR REPLACE FUNCTION awa.is_revival(p_source text, p_target text) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_source = 'finished' AND p_target <> 'finished';

-- Returns the changes of the jobs that have no result yet.
CREATE OR REPLACE FUNCTION awa.without_changes(p_changes awa.job_change[],
                                               p_results awa.change_result[])
RETURNS awa.job_change[]
LANGUAGE sql IMMUTABLE
    RETURN ARRAY(SELECT c FROM unnest(p_changes) c
                  WHERE c.job_id NOT IN (SELECT r.job_id FROM unnest(p_results) r));

-- Takes the unique keys that jobs need to wait again, or to wait in another queue. Returns the jobs
-- that can't have theirs: unique_conflict with the holder, or locked if an open transaction holds
-- the key.
-- index: the indexes of awa.take_keys
-- A job that halts its concurrency key goes on without the unique key if the holder waits behind
-- it. Otherwise, each would wait for the other.
CREATE OR REPLACE FUNCTION awa.refuse_duplicates(p_changes awa.job_change[])
RETURNS SETOF awa.change_result
LANGUAGE sql VOLATILE AS $$
    SELECT r.*
      FROM (SELECT array_agg(c.job_id) AS ids, array_agg(c.unique_key) AS uniqueness_list,
                   array_agg(c.queue) AS queues, array_agg(c.state) AS states
              FROM unnest(p_changes) c
             WHERE c.unique_key IS NOT NULL AND c.target <> 'finished'
               AND (c.source = 'finished' OR awa.held_key(c.unique_key, c.queue)
                                             <> awa.held_key(c.unique_key, c.old_queue))) a
     CROSS JOIN LATERAL awa.take_keys(a.ids, a.uniqueness_list, a.queues, a.states) k
     CROSS JOIN LATERAL awa.key_conflict(k.job_id, k.holder) r
     WHERE NOT awa.waits_behind(k.holder, k.job_id);
$$;
