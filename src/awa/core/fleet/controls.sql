-- name: controls
-- Returns what decides whether and how fast jobs start, in the order in which it can be copied.
-- Databases agree on a control if they have the same kind, key and value.
-- index: the partial indexes of rules, holds and declared schedules; queue_meta whole
-- The policy comes last, because it may refuse rules that are older than itself.
SELECT * FROM (
    SELECT 'rule' AS kind, md5(concat(r.action, r.filter, r.spec)) AS key, 'true'::jsonb AS value,
           format('the %s rule %s', r.action, r.id) AS label, to_jsonb(r)::text AS source,
           r.databases IS NOT NULL AND NOT a.changes_jobs AS is_for_all
      FROM awa.active_rules r JOIN awa.rule_actions a USING (action)
     WHERE r.guards_up_to IS NULL AND r.name IS NULL  -- workers bring the declared ones
    UNION ALL
    SELECT c.kind, m.queue, c.value, format('the %s of the queue %s', c.words, m.queue),
           to_jsonb(m)::text, false
      FROM awa.queue_meta m CROSS JOIN LATERAL (
           VALUES ('pause', 'pause', m.paused, 'true'::jsonb),
                  ('max_running', 'limit on running jobs', m.max_running IS NOT NULL,
                   to_jsonb(m.max_running)),
                  ('rate', 'rate limit', m.rate_limit IS NOT NULL,
                   jsonb_build_array(m.rate_limit, m.rate_period_s)),
                  ('shards', 'number of shards', m.enqueue_shards > 1, to_jsonb(m.enqueue_shards)),
                  ('dlq', 'dead letter setting', m.dlq_enabled, 'true')
           ) c(kind, words, is_set, value)
     WHERE c.is_set
    UNION ALL
    SELECT 'schedule', c.name, to_jsonb(c.paused_at IS NOT NULL),
           format('the pause of the schedule %s', c.name),
           (SELECT to_jsonb(k)::text FROM (SELECT c.name, c.app, c.cron_expr, c.timezone, c.missed,
                                                  c.paused_at, c.paused_by) k), false
      FROM awa.cron_jobs c WHERE c.app <> '' AND (c.retired_at IS NULL OR c.paused_at IS NOT NULL)
    UNION ALL
    SELECT 'hold', '', 'true', 'the freeze of all batch operations', to_jsonb(h)::text, false
      FROM awa.batch_operation_holds h WHERE h.released_at IS NULL
    UNION ALL
    SELECT 'policy', '', to_jsonb(p) - '{id,at,login,reason,trusted_roles}'::text[],
           'the approval policy', to_jsonb(p)::text, false
      FROM awa.approval_policy() p) k
 ORDER BY k.kind = 'policy', k.kind, k.key


-- name: copy_hold
-- Holds all operations as another database does.
-- params: source
INSERT INTO awa.batch_operation_holds (held_by, reason)
SELECT s.held_by, s.reason
  FROM jsonb_populate_record(NULL::awa.batch_operation_holds, %(source)s::text::jsonb) s
ON CONFLICT DO NOTHING


-- name: copy_policy
-- Puts the approval policy of another database in force.
-- params: source
INSERT INTO awa.approval_policies
       (irreversible, kinds, more_than, expiry_seconds, trusted_roles, reason)
SELECT s.irreversible, s.kinds, s.more_than, s.expiry_seconds, s.trusted_roles, s.reason
  FROM jsonb_populate_record(NULL::awa.approval_policies, %(source)s::text::jsonb) s


-- name: copy_queue
-- Gives a queue one setting that it has in another database.
-- params: source, kind
INSERT INTO awa.queue_meta AS m (queue, paused, paused_by, paused_at, paused_reason, max_running,
                                 rate_limit, rate_period_s, enqueue_shards, dlq_enabled,
                                 running_divided_by, rate_divided_by)
SELECT s.queue, p.paused IS TRUE, p.paused_by, p.paused_at, p.paused_reason,
       CASE k WHEN 'max_running' THEN s.max_running END, CASE k WHEN 'rate' THEN s.rate_limit END,
       CASE k WHEN 'rate' THEN s.rate_period_s END,
       CASE k WHEN 'shards' THEN s.enqueue_shards ELSE 1 END, k = 'dlq',
       CASE k WHEN 'max_running' THEN s.running_divided_by END,
       CASE k WHEN 'rate' THEN s.rate_divided_by END
  FROM jsonb_populate_record(NULL::awa.queue_meta, %(source)s::text::jsonb) s
 CROSS JOIN CAST(%(kind)s AS text) k
  LEFT JOIN LATERAL (SELECT s.* WHERE k = 'pause') p ON true
ON CONFLICT (queue) DO UPDATE
   SET paused = m.paused OR excluded.paused,
       paused_by = coalesce(excluded.paused_by, m.paused_by),
       paused_at = coalesce(excluded.paused_at, m.paused_at),
       paused_reason = coalesce(excluded.paused_reason, m.paused_reason),
       max_running = coalesce(excluded.max_running, m.max_running),
       rate_limit = coalesce(excluded.rate_limit, m.rate_limit),
       rate_period_s = coalesce(excluded.rate_period_s, m.rate_period_s),
       running_divided_by = coalesce(excluded.running_divided_by,
                                          m.running_divided_by),
       rate_divided_by = coalesce(excluded.rate_divided_by, m.rate_divided_by),
       enqueue_shards = greatest(excluded.enqueue_shards, m.enqueue_shards),
       dlq_enabled = m.dlq_enabled OR excluded.dlq_enabled


-- name: copy_rule
-- Stores a rule of another database under the same id, unless it has just expired.
-- params: source, databases (the whole fleet)
INSERT INTO awa.rules (id, action, spec, filter, reason, created_by, created_at, expires_at,
                       databases, divided_by)
SELECT s.id, s.action, s.spec, s.filter, s.reason, s.created_by, s.created_at, s.expires_at,
       %(databases)s::text[], s.divided_by
  FROM jsonb_populate_record(NULL::awa.rules, %(source)s::text::jsonb) s
 WHERE (s.expires_at > clock_timestamp() + interval '1 s') IS NOT FALSE
ON CONFLICT (id) DO NOTHING


-- name: copy_schedule
-- Pauses a schedule. A new one is retired until a worker declares it here.
-- params: source
INSERT INTO awa.cron_jobs AS c (name, app, cron_expr, timezone, missed, args, options, paused_at,
                                paused_by, retired_at)
SELECT s.name, s.app, s.cron_expr, s.timezone, s.missed, '{}', '{}', s.paused_at, s.paused_by,
       clock_timestamp()
  FROM jsonb_populate_record(NULL::awa.cron_jobs, %(source)s::text::jsonb) s
ON CONFLICT (name) DO UPDATE SET paused_at = excluded.paused_at, paused_by = excluded.paused_by
 WHERE c.paused_at IS NULL AND c.app <> ''


-- name: mark_draining
-- Records whether a member gives its keys to the others.
-- params: name, is_draining
UPDATE awa.fleet_members m
   SET is_draining = CASE WHEN m.name = %(name)s THEN %(is_draining)s ELSE m.is_draining END,
       generation = coalesce(m.generation, 0)


-- name: mark_removed
-- Records that a member is removed.
-- params: name
UPDATE awa.fleet_members m
   SET removed_at = coalesce(m.removed_at, CASE WHEN m.name = %(name)s THEN clock_timestamp() END),
       generation = coalesce(m.generation, 0)


-- name: membership
-- Returns whether this database is a member of its fleet, whether it has ever had a job, and the
-- members that haven't been removed.
SELECT EXISTS (SELECT FROM awa.fleet_members m
                WHERE m.node = awa.node_number() AND m.removed_at IS NULL) AS is_member,
       (SELECT p.is_called FROM awa.job_positions p) AS is_used,
       ARRAY(SELECT m.name FROM awa.fleet_members m WHERE m.removed_at IS NULL
              ORDER BY m.node) AS members


-- name: open_jobs
-- Returns the number of jobs that haven't ended.
-- bound: all jobs
SELECT count(*) AS jobs FROM awa.jobs j WHERE j.state NOT IN ('completed', 'failed', 'cancelled')
