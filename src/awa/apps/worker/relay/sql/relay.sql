-- The functions of the relay: it takes the lease, repeats awa.relay_new_work, and renews the lease
-- until no transaction relies on it. core/schema/functions/shared/waking.sql has the producers'
-- side, and "The relay" in docs/internals/engine.md explains why no wake-up is lost.
--
-- The lease needs no lock. If two processes take it at once, both notify until their next renewal,
-- which tells one of them that it has lost.

-- Makes the caller the relay if the last one has left its work unfinished, or if there is none and
-- the load is heavy. Producers keep notifying until the first renewal, so the other processes hear
-- of the relay before anything depends on it.
-- returns:
--   lease       the caller's new lease, or null
--   seen        for awa.relay_new_work; null after an unfinished relay
--   held_for_s  the time that the lease of another process has left, or null
CREATE OR REPLACE FUNCTION awa.take_relay(
    p_is_heavy boolean, OUT lease bigint, OUT seen text, OUT held_for_s float8)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    old_end constant bigint := abs(coalesce(pg_sequence_last_value('awa.relay_lease'), 0));
BEGIN
    IF awa.is_relay_in_force(old_end) THEN
        held_for_s := (old_end - awa.clock_us()) / 1e6;
        RETURN;
    END IF;
    IF old_end = 0 THEN
        IF NOT p_is_heavy THEN
            RETURN;
        END IF;
        seen := pg_current_snapshot();
    END IF;
    PERFORM awa.skip_commit_wait();
    lease := setval('awa.relay_lease', -(awa.clock_us() + awa.relay_lease_us()));
    PERFORM pg_notify('awa_relay', 'lease');
END $$;

-- Extends the caller's lease, and says whether producers skip their notifications until it ends.
-- returns:
--   lease          the new lease; null if another process has taken it
--   last_position  the highest position so far, which grows with the load
--   txid           higher than the ID of each transaction that has read a lease before p_lease
CREATE OR REPLACE FUNCTION awa.renew_relay(
    p_lease bigint, p_is_heavy boolean, OUT lease bigint, OUT last_position bigint, OUT txid bigint)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    direction constant int := CASE WHEN p_is_heavy THEN 1 ELSE -1 END;
BEGIN
    PERFORM awa.skip_commit_wait();
    last_position := coalesce(pg_sequence_last_value('awa.job_positions'), 0);
    txid := pg_current_xact_id()::text::bigint;
    IF pg_sequence_last_value('awa.relay_lease') = p_lease THEN
        lease := setval('awa.relay_lease', direction * (awa.clock_us() + awa.relay_lease_us()));
    END IF;
END $$;

-- Gives up the caller's lease. Unless its work is finished, the lease becomes one that has expired
-- long ago, so that another process takes over.
CREATE OR REPLACE FUNCTION awa.leave_relay(p_lease bigint, p_is_finished boolean) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM awa.skip_commit_wait();
    IF pg_sequence_last_value('awa.relay_lease') = p_lease THEN
        PERFORM setval('awa.relay_lease', CASE WHEN p_is_finished THEN 0 ELSE -1 END);
        PERFORM pg_notify('awa_relay', 'lease');
        PERFORM pg_notify('awa_ready', '');  -- the leader hasn't heard of work that isn't due yet
    END IF;
END $$;

-- Returns the IDs of the transactions that have ended between two snapshots.
CREATE OR REPLACE FUNCTION awa.ended_between(p_old pg_snapshot, p_new pg_snapshot)
RETURNS int8multirange
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN int8multirange(int8range(pg_snapshot_xmax(p_old)::text::bigint,
                                    pg_snapshot_xmax(p_new)::text::bigint))
           + (SELECT coalesce(range_agg(int8range(id::text::bigint, id::text::bigint + 1)), '{}')
                FROM pg_snapshot_xip(p_old) id)
           - (SELECT coalesce(range_agg(int8range(id::text::bigint, id::text::bigint + 1)), '{}')
                FROM pg_snapshot_xip(p_new) id);
END $$;

-- Returns whether a queue may have an idle worker. The relay runs in its process's listening session,
-- and a session can't probe its own locks.
CREATE OR REPLACE FUNCTION awa.may_be_idle(p_queue text, p_own_queues text[]) RETURNS boolean
LANGUAGE sql VOLATILE RETURN p_queue = ANY (p_own_queues) OR awa.has_idle_worker(p_queue);

-- Returns the queues that have an idle worker, and a job from one of these transactions.
-- index: ready_entries (lane_id, txid, lane_seq)
-- bound: the lanes; for each one with an idle worker, one probe for each range of IDs
CREATE OR REPLACE FUNCTION awa.idle_queues_with_jobs_of(p_txids int8multirange, p_own_queues text[])
RETURNS SETOF text
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN QUERY
    SELECT lane.queue FROM awa.lanes lane
     WHERE CASE WHEN awa.may_be_idle(lane.queue, p_own_queues) THEN EXISTS (
           SELECT FROM unnest(p_txids) span
            CROSS JOIN LATERAL (SELECT FROM awa.ready_entries job
                                 WHERE job.lane_id = lane.lane_id
                                   AND job.txid >= lower(span)::text::xid8
                                   AND job.txid < upper(span)::text::xid8
                                 ORDER BY job.txid LIMIT 1) new_job) END;
END $$;

-- Wakes the leader for a changed row. The tables that change for each job are left to the relay,
-- which reads them in awa.has_due_leader_work.
CREATE OR REPLACE FUNCTION awa.wake_leader() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    IF tg_table_name NOT IN ('deferred_jobs', 'callbacks', 'workflow_inbox', 'workflow_chores')
       OR NOT awa.is_relayed() THEN
        PERFORM awa.notify_if_idle('');
    END IF;
    RETURN NULL;
END $$;

-- Returns whether the leader has work in the tables that awa.wake_leader leaves to the relay.
-- index: as awa.agenda
-- bound: one row of each index
CREATE OR REPLACE FUNCTION awa.has_due_leader_work() RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN (clock_timestamp() >= least(
        (SELECT job.run_at FROM awa.deferred_jobs job WHERE job.state IN ('scheduled', 'retryable')
          ORDER BY job.run_at, job.job_id LIMIT 1),
        (SELECT now() FROM awa.parked_jobs LIMIT 1),
        (SELECT min(callback.expires_at) FROM awa.callbacks callback
          WHERE callback.resolved_at IS NULL),
        (SELECT now() FROM awa.workflow_inbox event WHERE event.unread
          ORDER BY event.added_at LIMIT 1),
        (SELECT min(chore.due_at) FROM awa.workflow_chores chore))) IS TRUE;
END $$;

-- Wakes idle workers for the jobs that were committed since a snapshot, and the leader for its work.
-- bound: as awa.idle_queues_with_jobs_of
-- params: the last call's `seen`, or null to wake all queues; the queues of the caller's process
-- returns: this call's snapshot, and the ID below which all transactions had ended in it
-- The caller's connection also carries heartbeats, so it must not wait long for a table.
CREATE OR REPLACE FUNCTION awa.relay_new_work(
    p_seen text, p_own_queues text[], OUT seen text, OUT oldest_txid bigint)
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_sort = off SET lock_timeout = '1s' AS $$
DECLARE
    old_snapshot constant pg_snapshot := p_seen::pg_snapshot;
    -- Taken before the locks are probed. A worker that becomes idle later claims once more.
    new_snapshot constant pg_snapshot := pg_current_snapshot();
BEGIN
    PERFORM awa.skip_commit_wait();
    IF old_snapshot IS NULL THEN
        PERFORM pg_notify('awa_ready', lane.queue)
           FROM awa.lanes lane WHERE awa.may_be_idle(lane.queue, p_own_queues);
    ELSE
        PERFORM pg_notify('awa_ready', queue)
           FROM awa.idle_queues_with_jobs_of(awa.ended_between(old_snapshot, new_snapshot),
                                             p_own_queues) queue;
    END IF;
    IF (CASE WHEN awa.may_be_idle('', p_own_queues) THEN awa.has_due_leader_work() END) THEN
        PERFORM pg_notify('awa_ready', '');
    END IF;
    seen := new_snapshot;
    oldest_txid := pg_snapshot_xmin(new_snapshot)::text::bigint;
END $$;
