-- name: listen
-- Subscribes to new jobs (the payload is the queue), to control messages and to news for the relay.
LISTEN awa_ready; LISTEN awa_control; LISTEN awa_relay;


-- name: open_attempts
-- Returns the attempts of a runtime, to find claims whose response was lost.
-- index: as awa.open_attempts
-- bound: the claims since `since`, and the runtime's rows in awa.attempts
-- params: runtime, since
SELECT o.lane_id, o.claim_no, o.lane_seq
  FROM awa.open_attempts(%(runtime)s, %(since)s::timestamptz - interval '1 second') o;


-- name: ping
-- Sends a control message to test a listener. Behind a pooler, LISTEN succeeds but nothing arrives.
-- params: message (a JSON object)
SELECT pg_notify('awa_control', %(message)s);


-- name: next_steps
-- Returns when failed jobs run again, the current time, and whether they are dead letters.
-- index: the indexes of awa.job_places
-- bound: the given jobs
-- params: ids
SELECT j.id, j.run_at, clock_timestamp(), d.job_id IS NOT NULL
  FROM awa.job_places j LEFT JOIN awa.dlq_entries d ON d.job_id = j.id
 WHERE j.id = ANY (%(ids)s);


-- name: unfinished_job
-- Returns one of these jobs that can still run.
-- index: the indexes of awa.job_places
-- bound: the given jobs
-- params: ids
SELECT j.id
  FROM awa.job_places j
 WHERE j.id = ANY (%(ids)s) AND j.state NOT IN ('completed', 'failed', 'cancelled')
 LIMIT 1;


-- name: has_written
-- Returns whether the application's transaction has written or locked rows.
-- bound: no table
SELECT pg_catalog.txid_current_if_assigned() IS NOT NULL;


-- name: stack_requests
-- Returns the jobs whose stacks were requested from a runtime.
-- bound: the requests of the last hour
-- params: runtime
SELECT s.job_id FROM awa.handler_stacks s WHERE s.runtime_id = %(runtime)s AND s.taken_at IS NULL


-- name: store_stacks
-- Stores requested stacks.
-- params: runtime, stacks (a JSON object of frames by job id)
UPDATE awa.handler_stacks s SET taken_at = clock_timestamp(), frames = k.value
  FROM jsonb_each(%(stacks)s::jsonb) k
 WHERE s.job_id = k.key::bigint AND s.runtime_id = %(runtime)s


-- name: new_rules
-- Returns the active rules that a runtime hasn't confirmed.
-- index: the partial index of rules, rule_confirmations primary key
-- params: runtime
SELECT array_agg(r.id) FROM awa.active_rules r
 WHERE NOT EXISTS (SELECT FROM awa.rule_confirmations c
                    WHERE c.rule_id = r.id AND c.runtime_id = %(runtime)s)


-- name: attempts_under
-- Returns the positions of a runtime's open attempts that these rules apply to.
-- index: the indexes of awa.attempts_to_return
-- params: runtime, rules
SELECT ARRAY(SELECT unnest(awa.attempts_to_return(r.id, %(runtime)s))
               FROM unnest(%(rules)s::uuid[]) r(id))


-- name: confirm_rules
-- Records that a runtime starts no job against these rules.
-- params: runtime, rules
INSERT INTO awa.rule_confirmations (rule_id, runtime_id)
SELECT r.id, %(runtime)s FROM awa.active_rules r WHERE r.id = ANY (%(rules)s::uuid[])
ON CONFLICT DO NOTHING


-- name: queue_controls
-- Returns for each queue whether it is paused for this runtime, and whether it has a rate limit.
-- index: queue_meta, runtimes and releases primary keys
-- params: queues, runtime
SELECT served.queue,
       settings.paused IS TRUE OR (SELECT awa.is_paused_runtime(%(runtime)s)) AS is_paused,
       settings.rate_limit IS NOT NULL AS has_rate_limit
  FROM unnest(%(queues)s::text[]) served(queue)
  LEFT JOIN awa.queue_meta settings ON settings.queue = served.queue


-- name: record_connections
-- Records how many connections a runtime may open.
-- index: runtimes primary key
-- params: runtime, max_connections, budget (or null), supervisor_pid (or null), pid (the server
--         process as the driver knows it; behind a pooler, that is another one)
UPDATE awa.runtimes
   SET max_connections = %(max_connections)s, connection_budget = %(budget)s,
       supervisor_pid = %(supervisor_pid)s,
       connected_as = CASE WHEN pg_backend_pid() = %(pid)s THEN session_user END
 WHERE id = %(runtime)s


-- name: queues_to_wake
-- Returns the sleeping queues that have work.
-- params: queues, runtime
SELECT ARRAY(SELECT awa.queues_to_wake(%(queues)s::text[], %(runtime)s))


-- name: stopping_handlers
-- Returns the positions of a runtime's attempts whose handlers a key or a retry waits for.
-- bound: the handlers that are stopping
-- params: runtime
SELECT h.lane_seq FROM awa.stopping_handlers h WHERE h.runtime_id = %(runtime)s


-- name: recorded_ends
-- Returns the attempts that a call without a response has ended, with the states that they led to.
-- index: the indexes of awa.job_stations, runtimes primary key
-- bound: the latest 100 positions of each job
-- params: runtime; arrays of equal length: ids, seqs, claimed_at_s, outcomes (as reported)
-- An end with another outcome came from a cancellation or a deadline, and an end after the death of
-- the runtime from a rescue. The time of the claim rules out a new job with the same ID.
SELECT ended.lane_seq, awa.state_after(ended.outcome)
  FROM unnest(%(ids)s::bigint[], %(seqs)s::bigint[], %(claimed_at_s)s::float8[],
              %(outcomes)s::text[]::awa.attempt_outcome[]) report(id, seq, claimed_at_s, outcome)
 CROSS JOIN LATERAL awa.job_stations(report.id, 100) ended
  JOIN awa.runtimes runtime ON runtime.id = ended.runtime_id
 WHERE ended.lane_seq = report.seq AND runtime.id = %(runtime)s
   AND date_part('epoch', ended.claimed_at) = report.claimed_at_s
   AND ended.closed_at < coalesce(runtime.ended_at, 'infinity')
   AND (awa.state_after(ended.outcome) = awa.state_after(report.outcome)
        -- The job's remaining attempts and the circuit breakers decide what a failure leads to.
        OR (report.outcome IN ('retried', 'failed')
            AND ended.outcome IN ('retried', 'failed', 'snoozed')))


-- name: job_with_unique_key
-- Returns the job at a position if it holds a unique key while it runs, but not once it has failed.
-- index: ready_entries (lane_id, lane_seq)
-- params: lane, seq
SELECT e.job_id FROM awa.ready_entries e
 WHERE e.lane_id = %(lane)s AND e.lane_seq = %(seq)s
   AND awa.holds_key_in(e.unique_key, 'running') AND NOT awa.holds_key_in(e.unique_key, 'failed')
