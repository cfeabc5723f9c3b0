-- Functions that keep unique keys in step with their jobs, in the transaction that changes the job.
-- The caller has locked the job's row, so no other transaction changes the key of this job.

-- Updates the keys of jobs that change their state. A job releases its key if the new state doesn't
-- hold it, and takes it if only the new state does. If another job holds the key, the job continues
-- without it. The key of a deleted job stays until the end of its period.
-- index: unique_keys primary key
-- bound: the given rows
-- params: arrays of equal length: job, uniqueness options, queue, old state, new state ('gone': the
--         job is deleted; 'moved': it leaves or enters the queue)
CREATE OR REPLACE FUNCTION awa.follow_keys(
    p_ids bigint[], p_recipes bytea[], p_queues text[], p_from text[], p_to text[]) RETURNS void
LANGUAGE plpgsql VOLATILE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    wanted record;
BEGIN
    IF 'gone' = ANY (p_to) THEN
        INSERT INTO awa.kept_unique_keys (job_id, key, state, kept_until)
        SELECT u.id, k.key, u.from_state, awa.period_end(u.uniqueness)
          FROM unnest(p_ids, p_recipes, p_queues, p_from, p_to)
               u(id, uniqueness, queue, from_state, to_state)
          JOIN awa.unique_keys k ON k.key = awa.held_key(u.uniqueness, u.queue) AND k.job_id = u.id
         WHERE u.to_state = 'gone' AND awa.period_end(u.uniqueness) > now()
        ON CONFLICT DO NOTHING;
    END IF;
    DELETE FROM awa.unique_keys k
     USING unnest(p_ids, p_recipes, p_queues, p_from, p_to)
           u(id, uniqueness, queue, from_state, to_state)
     WHERE awa.holds_key_in(u.uniqueness, u.from_state)
       AND NOT awa.holds_key_in(u.uniqueness, u.to_state)
       AND k.key = awa.held_key(u.uniqueness, u.queue) AND k.job_id = u.id
       AND (u.to_state = 'gone' AND awa.period_end(u.uniqueness) > now()) IS NOT TRUE;
    SELECT array_agg(w.key ORDER BY w.key, w.id) AS keys,
           array_agg(w.id ORDER BY w.key, w.id) AS ids,
           EXISTS (SELECT FROM unnest(p_recipes) r WHERE awa.is_debounced(r)) AS has_debounced
      INTO wanted
      FROM (SELECT awa.held_key(u.uniqueness, u.queue) AS key, u.id
              FROM unnest(p_ids, p_recipes, p_queues, p_from, p_to)
                   u(id, uniqueness, queue, from_state, to_state)
             WHERE NOT awa.holds_key_in(u.uniqueness, u.from_state)
               AND awa.holds_key_in(u.uniqueness, u.to_state)) w;
    IF wanted.keys IS NOT NULL THEN PERFORM awa.take_free_keys(wanted.keys, wanted.ids); END IF;
    IF wanted.has_debounced THEN
        PERFORM awa.follow_debounced(p_ids, p_recipes, p_queues, p_from, p_to);
    END IF;
END $$;

-- Takes the keys that are free. It doesn't wait for open transactions that hold a key: the caller
-- may have locked a thousand other jobs.
-- index: unique_keys primary key
-- bound: the given rows. For each key held by an open transaction, 10 ms times the number of
--        halvings
-- params: keys in ascending order, and the jobs that want them
CREATE OR REPLACE FUNCTION awa.take_free_keys(p_keys bytea[], p_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE SET lock_timeout = '10ms' AS $$
DECLARE
    half constant int := cardinality(p_keys) / 2;
BEGIN
    BEGIN
        INSERT INTO awa.unique_keys (key, job_id)
        SELECT u.key, u.id FROM unnest(p_keys, p_ids) WITH ORDINALITY u(key, id, ord) ORDER BY u.ord
        ON CONFLICT DO NOTHING;
        RETURN;
    EXCEPTION WHEN lock_not_available THEN
        IF half = 0 THEN RETURN; END IF;
    END;
    PERFORM awa.take_free_keys(p_keys[:half], p_ids[:half]);
    PERFORM awa.take_free_keys(p_keys[half + 1:], p_ids[half + 1:]);
END $$;

-- Updates the keys of newly claimed jobs.
-- index: ready_entries (lane_id, lane_seq), unique_keys primary key
-- bound: the keyed positions of one claim
CREATE OR REPLACE FUNCTION awa.follow_claimed(p_lane int, p_keyed int8multirange) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    claimed record;
BEGIN
    SELECT array_agg(r.job_id) AS ids, array_agg(r.unique_key) AS uniqueness_list,
           array_agg(l.queue) AS queues,
           array_agg('available'::text) AS from_state, array_agg('running'::text) AS to_state
      INTO claimed
      FROM awa.lanes l
     CROSS JOIN unnest(p_keyed) g
     CROSS JOIN LATERAL (SELECT e.job_id, e.unique_key FROM awa.ready_entries e
                          WHERE e.lane_id = p_lane AND e.lane_seq >= lower(g)
                            AND e.lane_seq < upper(g)
                          ORDER BY e.lane_seq OFFSET 0) r
     WHERE l.lane_id = p_lane AND awa.claim_changes_key(r.unique_key);
    IF claimed.ids IS NOT NULL THEN
        PERFORM awa.follow_keys(claimed.ids, claimed.uniqueness_list, claimed.queues,
                                claimed.from_state, claimed.to_state);
    END IF;
END $$;

-- Takes the keys that jobs need to enter a state, and returns the jobs that can't have theirs, with
-- the holder (null: an open transaction holds the key). Those jobs must not change their state.
-- index: unique_keys primary key
-- bound: the given rows; waits like awa.take_free_keys
-- params: jobs locked by the caller, their uniqueness options, new queues and new states. If two
--         jobs want the same key, the one with the lower id gets it.
CREATE OR REPLACE FUNCTION awa.take_keys(p_ids bigint[], p_recipes bytea[], p_queues text[],
                                         p_states text[])
RETURNS TABLE (job_id bigint, holder bigint)
LANGUAGE plpgsql VOLATILE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
#variable_conflict use_column
DECLARE
    wanted record;
BEGIN
    SELECT array_agg(w.key ORDER BY w.key, w.id) AS keys,
           array_agg(w.id ORDER BY w.key, w.id) AS ids INTO wanted
      FROM (SELECT awa.held_key(u.uniqueness, u.queue) AS key, u.id
              FROM unnest(p_ids, p_recipes, p_queues, p_states) u(id, uniqueness, queue, state)
             WHERE awa.holds_key_in(u.uniqueness, u.state)) w;
    IF wanted.keys IS NULL THEN RETURN; END IF;
    -- Taken before the short timeout for keys applies, because a vacuum holds this lock while it
    -- truncates the table.
    LOCK TABLE awa.unique_keys IN ROW EXCLUSIVE MODE;
    PERFORM awa.take_free_keys(wanted.keys, wanted.ids);
    PERFORM awa.pause_point('unique.after_take');
    -- A new statement, so that it sees the holders that the insert met.
    RETURN QUERY
    SELECT u.id, k.job_id FROM unnest(wanted.keys, wanted.ids) u(key, id) LEFT
      JOIN awa.unique_keys k ON k.key = u.key
     WHERE k.job_id IS DISTINCT FROM u.id;
END $$;

-- Releases the keys that jobs held before they were moved, edited or erased.
-- index: unique_keys and older_debounced_jobs primary keys
-- bound: the given rows
CREATE OR REPLACE FUNCTION awa.release_keys(p_ids bigint[], p_recipes bytea[], p_queues text[])
    RETURNS void
LANGUAGE sql VOLATILE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
    DELETE FROM awa.unique_keys k USING unnest(p_ids, p_recipes, p_queues) u(id, uniqueness, queue)
     WHERE k.key = awa.held_key(u.uniqueness, u.queue) AND k.job_id = u.id;
    DELETE FROM awa.older_debounced_jobs x USING unnest(p_ids, p_recipes) u(id, uniqueness)
     WHERE awa.is_debounced(u.uniqueness) AND x.job_id = u.id;
$$;
