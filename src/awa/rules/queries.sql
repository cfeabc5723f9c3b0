-- name: active_ids
-- Returns the ids of the active rules, without the holds of operations.
-- index: the partial index of rules
SELECT ARRAY(SELECT r.id FROM awa.active_rules r WHERE r.guards_up_to IS NULL) AS ids


-- name: lock
-- Returns the changeable values of an active rule, and locks them until the transaction ends.
-- params: id
SELECT r.spec, r.expires_at FROM awa.active_rules r WHERE r.id = %(id)s FOR NO KEY UPDATE


-- name: change
-- Changes the spec or the expiry of an active rule.
-- params: id, spec (null: unchanged), set_expiry, expires_at and lifetime (both null: never), actor
--         and reason ('': none), set_division and divided_by (null: no fleet divides the limit)
UPDATE awa.active_rules r
   SET spec = coalesce(%(spec)s::jsonb, r.spec),
       divided_by = CASE WHEN %(set_division)s THEN %(divided_by)s::int ELSE r.divided_by END,
       expires_at = CASE WHEN NOT %(set_expiry)s THEN r.expires_at
                         ELSE coalesce(%(expires_at)s::timestamptz,
                                       clock_timestamp() + %(lifetime)s::interval) END
  FROM (SELECT set_config('awa.actor', %(actor)s, true), set_config('awa.reason', %(reason)s, true)
        OFFSET 0) who
 WHERE r.id = %(id)s


-- name: create
-- Stores a rule. Triggers check it, record the event and notify the workers.
-- params: id, action, spec, filter, actor (null: session_user), reason, expires_at and lifetime
--         (both null: never); created_at and databases, which the parts in a fleet share (or null);
--         divided_by (null: no fleet divides the limit)
INSERT INTO awa.rules (id, action, spec, filter, reason, created_by, created_at, expires_at,
                       databases, divided_by)
SELECT %(id)s, %(action)s, %(spec)s, %(filter)s, %(reason)s,
       coalesce(%(actor)s::text, session_user), t.at,
       coalesce(%(expires_at)s::timestamptz, t.at + %(lifetime)s::interval), %(databases)s::text[],
       %(divided_by)s::int
  FROM (SELECT coalesce(%(created_at)s::timestamptz, clock_timestamp()) AS at) t
ON CONFLICT (id) DO NOTHING


-- name: delete_old
-- Deletes records of the rule that ended first, if its retention is over, and then the rule.
-- index: rules (ended_at), rule_jobs primary key, deferred_jobs_held, rule_events_by_time
-- bound: limit rows
-- params: keep_s, limit, now (null: the clock)
WITH old AS MATERIALIZED (
    SELECT r.id FROM awa.rules r
     WHERE r.ended_at < coalesce(%(now)s::timestamptz, now()) - make_interval(secs => %(keep_s)s)
       AND r.closed_at IS NOT NULL
       AND NOT EXISTS (SELECT FROM awa.deferred_jobs d WHERE d.held_by = r.id)
     ORDER BY r.ended_at LIMIT 1
), jobs AS (
    DELETE FROM awa.rule_jobs c
     WHERE c.ctid = ANY (ARRAY(SELECT k.ctid FROM awa.rule_jobs k
                                WHERE k.rule_id = (SELECT id FROM old) LIMIT %(limit)s))
    RETURNING 1
), deleted AS (
    DELETE FROM awa.rules r USING old WHERE r.id = old.id AND (SELECT count(*) FROM jobs) < %(limit)s
    RETURNING r.id
), late_values AS (  -- from claims and ends of attempts that were in flight when it closed
    DELETE FROM awa.rule_values v WHERE v.rule_id = (SELECT id FROM deleted)
), late_tallies AS (
    DELETE FROM awa.rule_tallies t WHERE t.rule_id = (SELECT id FROM deleted)
), late_failures AS (
    DELETE FROM awa.rule_failures f WHERE f.rule_id = (SELECT id FROM deleted)
), events AS (
    DELETE FROM awa.rule_events e
     WHERE e.at < awa.audit_horizon() AND EXISTS (SELECT FROM deleted)
       AND (e.rule_id IN (SELECT id FROM deleted)
            OR NOT EXISTS (SELECT FROM awa.rules r WHERE r.id = e.rule_id OFFSET 0))
)
SELECT EXISTS (SELECT FROM old) AS found


-- name: continue_sweep
-- Runs a step of the sweep, and returns whether there is more. Returns no row unless the rule is
-- active and can hold jobs. The lock waits for the leader's step, during which the sweep would
-- report that nothing is left.
-- params: id, limit
SELECT awa.sweep_rules(%(limit)s) >= %(limit)s AS has_more
  FROM (SELECT FROM awa.rule_sweep
         WHERE EXISTS (SELECT FROM awa.active_rules rule JOIN awa.rule_actions traits USING (action)
                        WHERE rule.id = %(id)s AND NOT traits.changes_jobs)
           FOR UPDATE) locked


-- name: end
-- Ends a rule, if this database has it. The hold of an operation only ends with the operation.
-- params: id, spread_s, reason, actor
SELECT awa.end_rule(r.id, %(spread_s)s::float8, %(reason)s, %(actor)s)
  FROM awa.rules r WHERE r.id = %(id)s AND r.guards_up_to IS NULL


-- name: events
-- Returns what happened to a rule, and lately to its values, oldest first.
-- index: rule_events (rule_id, id), events_of_values
-- params: id, limit (of the events of values)
SELECT k.at, k.event, k.actor, k.login, k.reason, k.changes, k.details
  FROM (SELECT e.id, e.at, e.event, e.actor, e.login, e.reason, e.changes, NULL::jsonb AS details
          FROM awa.rule_events e WHERE e.rule_id = %(id)s
        UNION ALL
        (SELECT e.id, e.at, substr(e.action, 6), e.actor, e.login, e.reason, NULL, e.details
           FROM awa.events e WHERE e.subject = %(id)s::text AND e.details ? 'value'
          ORDER BY e.id DESC LIMIT %(limit)s)) k
 ORDER BY k.at, k.id


-- name: expire
-- Records the end of expired rules, and deletes the starts and reservations that no longer count.
-- index: the partial index of rules, rule_starts primary key
-- bound: the active rules, the reservations, and the starts since the last call
WITH forgotten AS (
    DELETE FROM awa.rule_starts s USING awa.active_rules r
     WHERE s.rule_id = r.id AND r.action = 'limit'
       AND s.at < now() - make_interval(
               secs => coalesce((r.spec ->> 'rate_period_seconds')::float8, 0) + 60)
), lapsed AS (
    DELETE FROM awa.rule_reservations reserved
     WHERE reserved.ctid = ANY (ARRAY(SELECT old.ctid FROM awa.rule_reservations old
                                       WHERE old.renewed_at < now() - interval '1 hour'
                                         FOR UPDATE SKIP LOCKED))
)
UPDATE awa.rules r SET ended_at = r.expires_at
 WHERE r.id IN (SELECT x.id FROM awa.rules x WHERE x.ended_at IS NULL AND x.expires_at <= now()
                   FOR NO KEY UPDATE SKIP LOCKED)
RETURNING r.id, r.action


-- name: gauges
-- Returns the actions of the active rules, and the number of held jobs.
-- index: the partial index of rules, deferred_jobs_held
-- bound: counted_max jobs
SELECT ARRAY(SELECT r.action FROM awa.active_rules r WHERE r.guards_up_to IS NULL) AS actions,
       (SELECT count(*) FROM (SELECT FROM awa.deferred_jobs d WHERE d.held_by IS NOT NULL
                               ORDER BY d.held_by LIMIT %(counted_max)s) k) AS held


-- name: in_force
-- Returns the active rules that may apply to a queue or a kind, and the jobs that each holds there.
-- The hold of an operation is included while it holds jobs. If such an operation waits with a
-- warning, an earlier one takes jobs away from it.
-- index: the partial index of rules, deferred_jobs_held, batch_operations primary key
-- bound: the active rules, and counted_max jobs of each
-- params: queue and kind (null: any), counted_max
SELECT r.id, r.action, r.spec, r.filter, r.reason, r.created_by, r.created_at, r.expires_at, r.name,
       ((awa.place_in_fleet(r.divided_by)).databases > 1) IS TRUE AS is_divided,
       h.held, h.held < %(counted_max)s AS held_is_exact, r.guards_up_to IS NOT NULL AS is_operation,
       EXISTS (SELECT FROM awa.batch_operations o
                WHERE o.id = r.id AND o.waits_for ? 'warning') AS loses_jobs
  FROM awa.active_rules r
 CROSS JOIN LATERAL awa.rule_filter(r.filter) f
 CROSS JOIN LATERAL (
       SELECT count(*) AS held
         FROM (SELECT FROM awa.deferred_jobs d
                WHERE d.held_by = r.id AND (%(queue)s::text IS NULL OR d.queue = %(queue)s)
                ORDER BY d.queue LIMIT %(counted_max)s) k) h
 WHERE (r.guards_up_to IS NULL OR h.held > 0)
   AND (%(queue)s::text = ANY (r.queues) OR r.spec ->> 'queue' = %(queue)s
        OR %(queue)s::text IS NULL OR r.queues IS NULL)
   AND (%(kind)s::text <> f.kind OR %(kind)s::text <> ALL (f.kinds)
        OR NOT starts_with(%(kind)s::text, f.kind_prefix)) IS NOT TRUE
   AND NOT EXISTS (SELECT FROM jsonb_array_elements(r.filter -> 'exclude') x
                    WHERE coalesce(x -> 'kind', x -> 'kinds') ? %(kind)s::text
                       OR starts_with(%(kind)s::text, x ->> 'kind_prefix')
                       OR coalesce(x -> 'queue', x -> 'queues') ? %(queue)s::text
                          AND r.spec ->> 'queue' IS DISTINCT FROM %(queue)s)
 ORDER BY r.created_at, r.id


-- name: jobs
-- Returns a page of the jobs that a rule has affected or couldn't evaluate, by id.
-- index: rule_jobs and deferred_jobs primary keys
-- bound: limit rows
-- params: id, after (job id), limit
SELECT c.job_id, c.at,
       CASE WHEN c.outcome IN ('changed', 'left_alone') THEN c.outcome
            WHEN (SELECT d.held_by FROM awa.deferred_jobs d WHERE d.job_id = c.job_id) = c.rule_id
            THEN 'held' ELSE 'released' END AS outcome,
       c.problem, c.before
  FROM awa.rule_jobs c
 WHERE c.rule_id = %(id)s AND c.job_id > %(after)s
 ORDER BY c.job_id LIMIT %(limit)s


-- name: lacks_leader
-- Returns whether a rule holds jobs while there is no leader to release them.
-- index: deferred_jobs_held
-- params: id
SELECT NOT EXISTS (SELECT FROM awa.leases lease WHERE lease.expires_at > clock_timestamp())
       AND EXISTS (SELECT FROM awa.deferred_jobs held WHERE held.held_by = %(id)s) AS lacks_leader


-- name: list
-- Returns rules with the numbers of their jobs, newest first.
-- index: rules (created_at, id), rule_jobs primary key, deferred_jobs_held
-- bound: limit rules and all their jobs
-- params: id (null: any), ended (false: only those that are active or spread their jobs), before_at
--         and before_id (null: from the newest), limit
SELECT r.id, r.name, r.action, r.spec, r.filter, r.state, r.reason, r.created_by, r.created_at,
       r.expires_at, r.swept_at,
       ((awa.place_in_fleet(r.divided_by)).databases > 1) IS TRUE AS is_divided,
       coalesce(r.ended_at, CASE r.state WHEN 'expired' THEN r.expires_at END) AS ended_at,
       r.ended_by, r.ended_reason, c.affected + coalesce(t.affected, 0) AS affected, h.held,
       c.unevaluated + coalesce(t.unevaluated, 0) AS unevaluated,
       c.conflicts + coalesce(t.conflicts, 0) AS conflicts,
       CASE WHEN h.held > 0
            THEN r.release_at + make_interval(secs => r.release_gap_s * (h.held - 1)) END
           AS released_by,
       (SELECT coalesce(jsonb_object_agg(s.state, s.n), '{}')
          FROM (SELECT v.state, count(*) AS n FROM awa.rule_values v
                 WHERE v.rule_id = r.id AND v.state <> 'closed' GROUP BY 1) s) AS value_states,
       r.databases AS in_databases
  FROM (SELECT x.*, CASE WHEN x.ended_by IS NOT NULL THEN 'ended'
                         WHEN x.ended_at IS NOT NULL OR x.expires_at <= clock_timestamp()
                         THEN 'expired' ELSE 'active' END AS state
          FROM awa.rules x
         WHERE x.guards_up_to IS NULL AND (%(id)s::uuid IS NULL OR x.id = %(id)s)
           AND (%(ended)s OR x.id IN (SELECT a.id FROM awa.active_rules a)
                OR x.release_gap_s IS NOT NULL
                   AND EXISTS (SELECT FROM awa.deferred_jobs d WHERE d.held_by = x.id OFFSET 0))
           AND (%(before_id)s::uuid IS NULL
                OR (x.created_at, x.id) < (%(before_at)s::timestamptz, %(before_id)s::uuid))
         ORDER BY x.created_at DESC, x.id DESC LIMIT %(limit)s) r
 CROSS JOIN LATERAL (SELECT count(*) FILTER (WHERE k.outcome <> 'left_alone') AS affected,
                            count(*) FILTER (WHERE k.problem = 'unevaluated') AS unevaluated,
                            count(*) FILTER (WHERE k.problem = 'unique_conflict') AS conflicts
                       FROM awa.rule_jobs k WHERE k.rule_id = r.id) c
 CROSS JOIN LATERAL (SELECT count(*) AS held FROM awa.deferred_jobs d WHERE d.held_by = r.id) h
  LEFT JOIN awa.rule_totals t ON t.rule_id = r.id
 ORDER BY r.created_at DESC, r.id DESC


-- name: of_job
-- Returns the rule that holds a waiting job, or else the one that will apply to it.
-- index: deferred_jobs primary key, the indexes of awa.waiting_jobs and awa.match_rules
-- params: id
SELECT r.id, r.action, r.spec, r.filter, r.reason, r.created_by, r.created_at, r.expires_at,
       r.guards_up_to IS NOT NULL AS is_operation, r.id = d.held_by IS TRUE AS is_held,
       r.id IN (SELECT a.id FROM awa.active_rules a) AS is_active,
       coalesce(d.held_key, m.value_key) AS value_key,
       ((awa.place_in_fleet(r.divided_by)).databases > 1) IS TRUE AS is_divided
  FROM (SELECT) one
  LEFT JOIN awa.deferred_jobs d ON d.job_id = %(id)s
  LEFT JOIN LATERAL (
       SELECT m.rule_id, m.value_key
         FROM awa.waiting_jobs w,
              awa.match_rules(w.lane_id, int8multirange(int8range(w.lane_seq, w.lane_seq, '[]'))
                                         * CASE WHEN w.lane_id IS NULL THEN '{}'
                                                ELSE '{(,)}' END::int8multirange,
                              CASE WHEN w.lane_id IS NULL THEN ARRAY[w.id] END) m
        WHERE d.held_by IS NULL AND w.id = %(id)s AND m.wins AND NOT m.has_turn
          AND EXISTS (SELECT FROM awa.active_rules) ORDER BY m.rank LIMIT 1) m ON true
  JOIN awa.rules r ON r.id = coalesce(d.held_by, m.rule_id)


-- name: rewind_sweep
-- Makes the sweep read the deferred jobs again, if this is an active hold and an ended rule is
-- still releasing jobs. The hold then takes over those that it matches, ahead of the next pass.
-- index: rules primary key, deferred_jobs_held
-- bound: one probe for each ended rule
-- params: id
UPDATE awa.rule_sweep sweep SET positions = sweep.positions - 'deferred'
 WHERE EXISTS (SELECT FROM awa.active_rules rule WHERE rule.id = %(id)s AND rule.action = 'hold')
   AND EXISTS (SELECT FROM awa.rules ended
                WHERE ended.id NOT IN (SELECT active.id FROM awa.active_rules active)
                  AND EXISTS (SELECT FROM awa.deferred_jobs held
                               WHERE held.held_by = ended.id OFFSET 0))


-- name: running
-- Counts the running jobs that match a filter.
-- index: the indexes of awa.running_jobs
SELECT count(*) AS jobs FROM awa.running_jobs j WHERE {filter}


-- name: states
-- Returns the values for which active rules are in force, oldest first.
-- index: rule_values primary key, deferred_jobs_held_by_value, rule_failures (rule_id, value_key,
--        at), the indexes of awa.find_job
-- bound: the values in force; counted_max held jobs for each of `limit` values
-- params: id and key (null: any), limit, counted_max
SELECT v.*, awa.count_held(v.rule_id, v.value_key, %(counted_max)s) AS held,
       f.job_id AS failed_job_id, j.errors -> -1 ->> 'kind' AS error_kind
  FROM (SELECT x.rule_id, r.action, r.spec, r.filter, awa.observes(r.spec) AS observe, x.value_key,
               x.value, x.state, x.is_beside_flood IS TRUE AS is_beside_flood,
               x.since, x.opened_at, x.due_at
          FROM awa.active_rules r JOIN awa.rule_values x ON x.rule_id = r.id
         WHERE x.state <> 'closed' AND (%(id)s::uuid IS NULL OR r.id = %(id)s)
           AND (%(key)s::bigint IS NULL OR x.value_key = %(key)s)
         ORDER BY x.opened_at, x.value_key LIMIT %(limit)s) v
  LEFT JOIN LATERAL (SELECT k.job_id FROM awa.rule_failures k
                      WHERE k.rule_id = v.rule_id AND k.value_key = v.value_key
                      ORDER BY k.at DESC LIMIT 1) f ON true
  LEFT JOIN LATERAL (SELECT k.errors FROM awa.find_job(f.job_id) k WHERE f.job_id IS NOT NULL) j
    ON true
 ORDER BY v.opened_at, v.value_key


-- name: stored
-- Returns a rule as the parameters of `create`.
-- params: id
SELECT r.id, r.action, r.spec, r.filter, r.reason, r.created_by AS actor, r.created_at,
       r.expires_at, NULL AS lifetime, r.databases, r.divided_by
  FROM awa.rules r WHERE r.id = %(id)s


-- name: surroundings
-- Returns the time, whether there is a leader, and other active rules with this action and filter.
-- Limits with another cost don't count: one for requests and one for tokens belong together.
-- params: action, filter, cost (or null), id (of the rule itself, or null)
SELECT clock_timestamp() AS now,
       EXISTS (SELECT FROM awa.leases l WHERE l.expires_at > clock_timestamp()) AS has_leader,
       ARRAY(SELECT r.id FROM awa.active_rules r
              WHERE r.action = %(action)s AND r.filter = %(filter)s AND r.guards_up_to IS NULL
                AND r.spec ->> 'cost' IS NOT DISTINCT FROM %(cost)s::text
                AND r.id IS DISTINCT FROM %(id)s::uuid) AS twins


-- name: troubled
-- Returns the active rules whose predicate is invalid, or couldn't be evaluated for recent jobs.
-- index: the partial index of rules, rule_jobs_unevaluated
-- bound: the active rules, and counted_max jobs of each
-- params: recent_s, counted_max
-- The jobs that a hold couldn't evaluate count for as long as it is active, because they still
-- wait.
SELECT r.id, r.action, r.guards_up_to IS NOT NULL AS is_operation, p.problem, c.jobs
  FROM awa.active_rules r
 CROSS JOIN LATERAL awa.rule_predicate_problem(r.filter ->> 'args_match') p(problem)
 CROSS JOIN LATERAL (
       SELECT count(*) AS jobs
         FROM (SELECT FROM awa.rule_jobs k
                WHERE k.rule_id = r.id AND k.problem = 'unevaluated'
                  AND k.at > CASE r.action WHEN 'hold' THEN '-infinity'
                                  ELSE now() - make_interval(secs => %(recent_s)s) END
                LIMIT %(counted_max)s) u) c
 WHERE p.problem IS NOT NULL OR c.jobs > 0
 ORDER BY r.created_at, r.id


-- name: unclosed
-- Returns a rule that has ended and isn't closed yet.
-- index: rules_unclosed
SELECT r.id FROM awa.rules r WHERE r.ended_at IS NOT NULL AND r.closed_at IS NULL
 ORDER BY r.ended_at LIMIT 1


-- name: forget_confirmations
-- Deletes the confirmations of runtimes that have ended and have no open attempts.
-- index: runtimes primary key
-- bound: the confirmations of unsettled runtimes, and limit others
-- params: limit
DELETE FROM awa.rule_confirmations c
 WHERE c.ctid = ANY (ARRAY(
       SELECT k.ctid FROM awa.rule_confirmations k
        WHERE NOT EXISTS (SELECT FROM awa.runtimes t
                           WHERE t.id = k.runtime_id AND NOT t.settled OFFSET 0)
        LIMIT %(limit)s FOR UPDATE SKIP LOCKED))
