-- Returns whether the number of shards of a queue can be changed without splitting the jobs of an
-- ordering key. If so, no job can be enqueued until the transaction ends.
-- index: the indexes of awa.lane_backlog_of; ready_entries (job_id) and (lane_id, txid, lane_seq)
-- bound: the queue's backlog; under the lock only its deferred jobs and the rows written meanwhile
CREATE OR REPLACE FUNCTION awa.may_change_shards(p_queue text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET lock_timeout = '500ms' AS $$
DECLARE
    checked constant pg_snapshot := pg_current_snapshot();
BEGIN
    PERFORM awa.require_read_committed();
    IF EXISTS (SELECT FROM (SELECT b.id FROM awa.lane_backlog_of(ARRAY[p_queue], NULL) b
                            UNION ALL
                            SELECT r.id FROM awa.running_jobs r WHERE r.queue = p_queue) j
                 JOIN awa.ready_entries e ON e.job_id = j.id AND e.route_shard IS NOT NULL) THEN
        RETURN false;
    END IF;
    PERFORM awa.pause_point('shards.before_lock');
    -- Waits for the open transactions that have read the old number.
    LOCK TABLE awa.queue_meta IN ACCESS EXCLUSIVE MODE;
    RETURN NOT EXISTS (
        SELECT FROM awa.deferred_jobs d WHERE d.queue = p_queue AND d.route_shard IS NOT NULL
        UNION ALL
        SELECT FROM awa.lanes l CROSS JOIN awa.ring g CROSS JOIN LATERAL (
               SELECT FROM awa.ready_entries e
                WHERE e.lane_id = l.lane_id AND e.txid >= pg_snapshot_xmin(checked)
                  AND NOT pg_visible_in_snapshot(e.txid, checked) AND e.lane_seq >= g.trusted_from
                  AND e.route_shard IS NOT NULL OFFSET 0) later
         WHERE l.queue = p_queue);
END $$;

CREATE OR REPLACE FUNCTION awa.keep_order() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    queue constant text := coalesce(new.queue, old.queue);
BEGIN
    IF coalesce(new.enqueue_shards, 1) = coalesce(old.enqueue_shards, 1) THEN RETURN NULL; END IF;
    IF awa.may_change_shards(queue) THEN RETURN NULL; END IF;
    RAISE EXCEPTION 'another number of shards would break the order of jobs in the queue %',
        queue USING ERRCODE = '55006',
        HINT = 'Stop enqueueing jobs with an ordering key, wait until they have ended or cancel '
               'them, and try again.';
EXCEPTION WHEN lock_not_available THEN
    RAISE EXCEPTION 'an open transaction may still enqueue jobs with the old number of shards'
        USING ERRCODE = '55006', HINT = 'Try again after it has ended.';
END $$;

CREATE OR REPLACE TRIGGER keep_order AFTER INSERT OR DELETE OR UPDATE OF enqueue_shards
    ON awa.queue_meta FOR EACH ROW EXECUTE FUNCTION awa.keep_order();
