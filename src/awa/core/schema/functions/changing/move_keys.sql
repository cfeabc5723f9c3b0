-- Before a move, takes the jobs' unique keys in the new queue and releases the old ones. Returns
-- the jobs that can't have their key, with the holder, like awa.take_keys. Those must not move.
-- index: ready_entries (lane_id, lane_seq), deferred_jobs and unique_keys primary keys
-- bound: the given rows; jobs whose key doesn't depend on the queue are only read
-- params: the result of awa.lock_waiting in this transaction (null positions: deferred), the new
--         queue
CREATE OR REPLACE FUNCTION awa.move_keys(p_ids bigint[], p_lanes int[], p_seqs bigint[],
                                         p_slots smallint[], p_queue text)
RETURNS TABLE (job_id bigint, holder bigint)
LANGUAGE plpgsql VOLATILE AS $$
#variable_conflict use_column
DECLARE
    keyed record;
    refused bigint[];
    holders bigint[];
BEGIN
    SELECT array_agg(k.id) AS ids, array_agg(k.uniqueness) AS uniqueness_list,
           array_agg(k.queue) AS queues,
           array_agg(p_queue) AS new_queues,
           array_agg(k.state) AS states INTO keyed
      FROM (SELECT r.job_id AS id, r.unique_key AS uniqueness, l.queue, 'available' AS state
              FROM awa.ranges_of(p_lanes, p_seqs, p_slots) g
              JOIN awa.lanes l ON l.lane_id = g.lane_id AND l.queue <> p_queue
             CROSS JOIN LATERAL (SELECT e.job_id, e.unique_key FROM awa.ready_entries e
                                  WHERE e.slot = g.slot AND e.lane_id = g.lane_id
                                    AND e.lane_seq BETWEEN g.first_seq AND g.last_seq
                                  ORDER BY e.lane_seq OFFSET 0) r
             WHERE r.unique_key IS NOT NULL
            UNION ALL
            SELECT d.job_id, d.unique_key, d.queue, d.state
              FROM (SELECT x.* FROM awa.deferred_jobs x
                     WHERE x.job_id = ANY (awa.outside_lanes(p_ids, p_lanes))
                     ORDER BY x.job_id OFFSET 0) d
             WHERE d.queue <> p_queue AND d.unique_key IS NOT NULL
               AND d.state <> 'waiting_external') k
     WHERE awa.held_key(k.uniqueness, k.queue) <> awa.held_key(k.uniqueness, p_queue);
    IF keyed.ids IS NULL THEN RETURN; END IF;
    SELECT array_agg(k.job_id), array_agg(k.holder) INTO refused, holders
      FROM awa.take_keys(keyed.ids, keyed.uniqueness_list, keyed.new_queues, keyed.states) k;
    RETURN QUERY SELECT * FROM unnest(refused, holders);
    PERFORM awa.release_keys(array_agg(u.id), array_agg(u.uniqueness), array_agg(u.queue))
       FROM unnest(keyed.ids, keyed.uniqueness_list, keyed.queues) u(id, uniqueness, queue)
      WHERE u.id <> ALL (coalesce(refused, '{}'));
END $$;
