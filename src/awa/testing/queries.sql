-- name: create_database
-- Creates a database as a copy of another one.
-- params: none; {name} and {template} are identifiers
CREATE DATABASE {name} TEMPLATE {template} STRATEGY file_copy


-- name: drop_database
-- Drops a test database, and disconnects its sessions.
-- params: none; {name} is an identifier
DROP DATABASE IF EXISTS {name} WITH (FORCE)


-- name: used_tables
-- Returns the tables that have been written to, except those that `awa migrate` fills.
-- params: none
SELECT c.relname AS name
  FROM pg_catalog.pg_class c
 WHERE c.relnamespace = to_regnamespace('awa') AND c.relkind = 'r'
   AND pg_catalog.pg_relation_size(c.oid) > 0
   AND c.relname <> ALL ('{activity_state, granted_roles, plan_secret, result_slots, ring,
                            ring_slots, rule_sweep, schema_migrations, schema_objects}'::name[])


-- name: empty_tables
-- Removes all rows of a test database's tables. The audit trail refuses that even to its owner.
-- params: none; {names} are identifiers
DO $$
DECLARE
    switch text := (
        SELECT string_agg('ALTER TABLE ' || t.tgrelid::regclass || ' %1$s TRIGGER append_only', ';')
          FROM pg_catalog.pg_trigger t
         WHERE t.tgfoid = 'awa.refuse_change'::regproc AND t.tgname = 'append_only');
BEGIN
    EXECUTE format(switch, 'DISABLE');
    TRUNCATE {names} CASCADE;
    EXECUTE format(switch, 'ENABLE');
END $$


-- name: defer_early_jobs
-- Schedules the jobs that were given a time before their insert, if a test hasn't reached it yet.
-- moves: available -> scheduled
-- bound: the jobs of a test
-- params: now (the time of the test)
SELECT r.job_id
  FROM awa.lock_jobs_set(ARRAY(SELECT j.id FROM awa.jobs j
                                WHERE j.state = 'available' AND j.run_at > %(now)s
                                  AND j.run_at < j.created_at
                                  AND (j.metadata ? '_awa_awaits') IS NOT TRUE)) s,
       awa.apply_changes(ARRAY(
           SELECT c FROM awa.locked_jobs(awa.outside_lanes(s.ids, s.lanes), s.lanes, s.seqs,
                                         s.slots) j,
                         awa.change_of(j, 'scheduled', j.run_at) c)) r


-- name: move_next_attempt
-- Converts the time at which a job runs again to the clock of a test.
-- index: deferred_jobs primary key
-- params: id, now (the time of the test), shift (the difference of the clocks, for a workflow)
UPDATE awa.deferred_jobs d
   SET run_at = CASE WHEN d.state = 'scheduled' AND d.metadata ? '_awa_awaits'
                     THEN d.run_at + %(shift)s
                     ELSE %(now)s::timestamptz + (d.run_at - clock_timestamp()) END
 WHERE d.job_id = %(id)s AND d.state IN ('retryable', 'scheduled')


-- name: pending_work
-- Returns whether an operation is active or may have left jobs held, whether a rule is active or
-- has left jobs held, and whether the leader has workflows to advance or jobs to promote.
-- bound: the operations of a test
-- params: now (the time of the test; null: the clock), undo_s (null: as stored)
SELECT EXISTS (SELECT FROM awa.batch_operations o WHERE o.finalized_at IS NULL OR o.hold_jobs),
       EXISTS (SELECT FROM awa.active_rules)
           OR EXISTS (SELECT FROM awa.deferred_jobs d WHERE d.held_by IS NOT NULL),
       EXISTS (SELECT FROM awa.workflow_chores)
           OR EXISTS (SELECT FROM awa.workflow_inbox i WHERE i.unread)
           OR EXISTS (SELECT FROM awa.deferred_jobs d WHERE d.state IN ('scheduled', 'retryable')
                         AND d.run_at <= coalesce(%(now)s::timestamptz, statement_timestamp()))
           OR (%(undo_s)s::float8 <> awa.workflow_undo_s()) IS TRUE


-- name: used_queues
-- Returns those of the queues in which a job is stored, in the given order.
-- index: ready_entries (lane_id, lane_seq), deferred_jobs (queue, job_id)
-- params: queues
SELECT ARRAY(SELECT q.queue FROM unnest(%(queues)s::text[]) WITH ORDINALITY q(queue, ord)
              WHERE (SELECT true FROM awa.lanes l,
                            LATERAL (SELECT FROM awa.ready_entries e WHERE e.lane_id = l.lane_id
                                      LIMIT 1) entry
                      WHERE l.queue = q.queue LIMIT 1)
                 OR EXISTS (SELECT FROM awa.deferred_jobs d WHERE d.queue = q.queue)
              ORDER BY q.ord)


-- name: hurry_trials
-- Makes the running trials count the results of their samples now.
-- index: the partial index of active operations
-- params: none
UPDATE awa.batch_operations o SET wait_until = NULL
 WHERE o.state = 'running' AND o.trial ->> 'state' = 'watching'


-- name: skip_pacing
-- Ends the pauses that max_rows_per_second puts between chunks.
-- bound: the operations of a test
-- params: none
UPDATE awa.batch_operations o SET paced_until = NULL WHERE o.paced_until > now()


-- name: due_operations
-- Returns the operations that can run at the time of a test, the first in line first. Also returns
-- whether any operation's not_before lies between that time and the database's.
-- index: the partial index of active operations, batch_operation_holds (released_at IS NULL)
-- params: now (the time of the test; null: the clock)
WITH active AS (
    SELECT o.*, o.not_before > coalesce(%(now)s::timestamptz, now()) AS is_early
      FROM awa.batch_operations o
     WHERE o.state IN ('pending', 'scanning', 'running', 'cancelling')
)
SELECT o.id,
       EXISTS (SELECT FROM active a WHERE a.is_early <> (a.not_before > now())) AS clocks_disagree
  FROM active o
 WHERE o.state = 'cancelling'
    OR (o.is_early IS NOT TRUE
        -- The next step ends all other waits for operations, with awa.end_waits.
        AND NOT awa.still_waits(o.id, o.priority, o.waits_for)
        -- A request for an approval waits until it expires.
        AND (o.approval ->> 'state' = 'requested' AND o.wait_until > now()) IS NOT TRUE
        -- A trial that has counted its sample learns nothing new until another job has run.
        AND (o.trial ->> 'state' = 'watching' AND o.wait_until IS NOT NULL) IS NOT TRUE
        AND NOT EXISTS (SELECT FROM awa.batch_operation_holds h WHERE h.released_at IS NULL))
 ORDER BY o.priority, greatest(o.submitted_at, o.not_before), o.submitted_at
