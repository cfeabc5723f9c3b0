-- Write `rows` old records of each kind, oldest first. Their ages are between the shares `oldest`
-- and `newest` of their default retention, so records with a share above 1 have expired.
CREATE TEMPORARY TABLE old ON COMMIT DROP AS
SELECT n, p.last_value + n * 10 AS id, md5((p.last_value + n)::text)::uuid AS uuid,
       now() - share * interval '1 day' AS in_day, now() - share * interval '7 days' AS in_week,
       now() - share * interval '30 days' AS in_month,
       now() - share * interval '90 days' AS in_quarter
  FROM awa.job_positions p, generate_series(1, %(rows)s) n,
       LATERAL (SELECT %(oldest)s + (%(newest)s - %(oldest)s) * n / %(rows)s) s(share);
SELECT setval('awa.job_positions', max(id) + 10) FROM old;

INSERT INTO awa.finished_jobs (job_id, created_at, finalized_at, priority, attempt, max_attempts,
                               state, queue, kind, args, errors, kept_until)
SELECT id + j.number, j.at, j.at, 2, 1, 1, j.state, 'default', j.kind, '{}',
       CASE WHEN j.state = 'failed' THEN '[{"error": "refused", "attempt": 1}]'::jsonb END,
       CASE WHEN j.kind = 'kept' THEN j.at + interval '90 days' END
  FROM old, LATERAL (VALUES (0, 'failed', 'dead_letter', in_quarter),
                            (1, 'completed', 'kept', in_quarter),
                            (2, 'completed', 'workflow', in_day),
                            (3, 'failed', 'k', in_month),
                            (4, 'cancelled', 'k', in_month)) j(number, state, kind, at)
 ORDER BY j.at;
INSERT INTO awa.dlq_entries (job_id, dlq_at, reason, queue, kind, fingerprint)
SELECT id, in_quarter, 'exhausted', 'default', 'dead_letter', 'refused' FROM old;
INSERT INTO awa.job_results (job_id, slot, value) SELECT id + 1, -1, '1' FROM old;
INSERT INTO awa.workflow_steps (workflow_id, recorded_at, type, key, value)
SELECT id + 2, in_day, 'step', 'load', '1' FROM old;
INSERT INTO awa.job_changes (at, job_id, change, actor)
SELECT in_quarter, id + 4, 'cancelled', 'ada' FROM old;
INSERT INTO awa.unique_keys (key, job_id) SELECT sha256(int8send(id)), id + 5 FROM old;
INSERT INTO awa.kept_unique_keys (job_id, key, state, kept_until)
SELECT id + 5, sha256(int8send(id)), 'completed', in_week + interval '7 days' FROM old;
INSERT INTO awa.callbacks (callback_id, job_id, lane_seq, claim_no, lane_id, attempt, queue, kind,
                           attempted_at, timeout_s, expires_at, resolution, resolved_at,
                           applied_at, led_to)
SELECT uuid, id + 6, id + 6, n, 1, 1, 'default', 'k', in_week, 60, in_week, 'complete', in_week,
       in_week, 'completed' FROM old;
INSERT INTO awa.celery_jobs (job_id, task_id, check_at)
SELECT id + 7, uuid, in_day + interval '1 day' FROM old;
INSERT INTO awa.celery_results (task_id, job_id, is_final, state, value, expires_at)
SELECT uuid, id + 7, true, 'SUCCESS', '1', in_day + interval '1 day' FROM old;
INSERT INTO awa.cron_ticks (name, tick, state, job_id)
SELECT 'report', in_month, 'completed', id + 8 FROM old;

INSERT INTO awa.runtimes (id, state, host, pid, version, roles, queues, kinds, release, started_at,
                          heartbeat_at, open_since, ended_at, settled)
SELECT uuid, 'stopped', 'pod-' || n, 1, '1', '{worker}', '{"default": 4}', '{k}', 'latest', in_day,
       in_day, in_day, in_day, true FROM old;
INSERT INTO awa.past_runtimes (id, release, host, pid, state, started_at, ended_at)
SELECT md5(uuid::text)::uuid, 'v' || n / 50, 'pod-' || n, 1, 'stopped', in_quarter, in_quarter
  FROM old;
INSERT INTO awa.releases (release, deployed_at)
SELECT release, min(started_at) FROM awa.known_runtimes WHERE release IS NOT NULL GROUP BY release
    ON CONFLICT DO NOTHING;

INSERT INTO awa.batch_operations (id, op_kind, filter, spec, state, submitted_at, started_at,
                                  finalized_at, retention_until, total_matched, processed)
SELECT uuid, 'cancel', '{"queue": "default"}', '{}', 'completed', in_quarter, in_quarter,
       in_quarter, in_quarter + interval '90 days', 1, 1 FROM old;
INSERT INTO awa.batch_operation_blocks (operation_id, first_id, state)
SELECT uuid, id + 4, 'processed' FROM old;
INSERT INTO awa.batch_operation_events (operation_id, at, actor, to_state)
SELECT uuid, in_quarter, 'ada', 'completed' FROM old;
INSERT INTO awa.metered_operations (operation_id, is_end)
SELECT uuid, is_end FROM old, unnest('{false,true}'::boolean[]) is_end;
INSERT INTO awa.rules (id, action, spec, filter, created_at, swept_at, ended_at, closed_at)
SELECT uuid, 'hold', '{}', '{"kind": "k"}', in_quarter, in_quarter, in_quarter, in_quarter FROM old;
INSERT INTO awa.rule_events (rule_id, at, event, actor)
SELECT uuid, in_quarter, 'ended', 'ada' FROM old;
INSERT INTO awa.rule_jobs (rule_id, job_id, at, outcome)
SELECT uuid, id + 3, in_quarter, 'held' FROM old;
INSERT INTO awa.events (at, actor, action, subject, details)
SELECT in_quarter, 'ada', action, id, '{}'
  FROM old, unnest('{job.cancelled,queue.paused,worker.lost}'::text[]) action ORDER BY n;
-- Statistics are kept for an hour, but rates and waiting times need only the last minutes.
INSERT INTO awa.activity (at, scope, name, seconds, arrived, started, completed, failed, retried,
                          cancelled, other, pickup, run)
SELECT now() - interval '20 minutes' - (now() - in_day) / 100, 'queue', 'default', 10, 1, 1, 1, 0,
       0, 0, 0, '{1}', '{1}' FROM old;
-- The history has a fixed number of steps, so it grows with the number of queues.
INSERT INTO awa.activity_history (step_s, scope, at, name, seconds, arrived, started, completed,
                                  failed, retried, run_ms, pickup)
SELECT s.step_s, scope, awa.history_step(s.step_s, s.at),
       CASE scope WHEN 'all' THEN '' WHEN 'kind' THEN 'k' ELSE id::text END,
       10, 1, 1, 1, 0, 0, 1, '{1}'
  FROM old, unnest('{all,queue,kind}'::text[]) scope,
       LATERAL (VALUES (600, in_day), (3600, in_week)) s(step_s, at)
    ON CONFLICT DO NOTHING;
INSERT INTO awa.backlog_history (step_s, at, queue, waiting, is_truncated)
SELECT s.step_s, awa.history_step(s.step_s, s.at), queue, 1, false
  FROM old, unnest(ARRAY['', id::text]) queue,
       LATERAL (VALUES (60, now() - (now() - in_day) / 24), (600, in_day), (3600, in_week))
               s(step_s, at)
    ON CONFLICT DO NOTHING;
