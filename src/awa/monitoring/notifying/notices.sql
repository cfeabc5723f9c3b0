-- name: see_findings
-- Stores the present findings. One that is `unchecked` for hidden values keeps its earlier text.
-- bound: the findings
-- params: findings (a JSON list of objects with key, rank and finding), now
-- A problem that has lost its rank counts as absent. So its episode ends, and another one begins.
INSERT INTO awa.findings AS f (key, finding, rank, began_at, seen_at)
SELECT n.key, n.finding, n.rank, %(now)s, %(now)s
  FROM jsonb_to_recordset(%(findings)s::jsonb) n(key text, rank smallint, finding jsonb)
    ON CONFLICT (key) DO UPDATE
   SET finding = excluded.finding || CASE
           WHEN f.finding IS NOT NULL AND excluded.finding -> 'unchecked' = 'true'
           THEN awa.only_keys(f.finding, '{title,detail}') ELSE '{}' END,
       rank = excluded.rank, seen_at = excluded.seen_at,
       began_at = CASE WHEN f.finding IS NULL THEN excluded.began_at ELSE f.began_at END
 WHERE f.episode IS NULL OR excluded.rank >= f.rank OR f.finding ->> 'severity' <> 'problem'


-- name: begin_episodes
-- Begins an episode for each finding that was also present the last time. While a worker may be
-- restarting, those that this explains must have lasted for restart_s.
-- bound: the findings, and the runtimes of the last hours
-- params: of_restarts (codes), restart_s, together_max, open_max, gather_s, now
-- More than together_max findings of one code and rank share an episode. So do all of them while
-- the code has open_max episodes, and the next one then begins gather_s after the last.
WITH confirmed AS (
    SELECT f.key, f.rank, f.finding ->> 'code' AS code,
           count(*) OVER (PARTITION BY f.finding ->> 'code', f.rank) AS together
      FROM awa.findings f
     WHERE f.episode IS NULL AND f.seen_at = %(now)s AND f.began_at <> f.seen_at AND NOT (
           f.finding ->> 'code' = ANY (%(of_restarts)s::text[])
           AND f.began_at > f.seen_at - make_interval(secs => %(restart_s)s)
           AND EXISTS (SELECT FROM awa.runtimes r WHERE 'worker' = ANY (r.roles)
                          AND r.ended_at > f.began_at - make_interval(secs => %(restart_s)s)))
), crowded AS (
    SELECT f.finding ->> 'code' AS code,
           abs(extract(epoch FROM %(now)s - max(f.episode_at))) < %(gather_s)s AS is_gathering
      FROM awa.findings f WHERE f.episode IS NOT NULL
     GROUP BY 1 HAVING count(DISTINCT f.episode) >= %(open_max)s
), episodes AS MATERIALIZED (
    SELECT gen_random_uuid() AS id, array_agg(r.key) AS keys
      FROM confirmed r LEFT JOIN crowded c ON c.code = r.code WHERE c.is_gathering IS NOT TRUE
     GROUP BY r.code, r.rank,
              CASE WHEN c.code IS NULL AND r.together <= %(together_max)s THEN r.key END
)
UPDATE awa.findings f SET episode = e.id, episode_at = %(now)s, is_shared = cardinality(e.keys) > 1
  FROM episodes e, unnest(e.keys) k(key) WHERE f.key = k.key


-- name: announce_findings
-- Adds a notice for each receiver and episode whose findings the receiver hasn't had with their
-- present rank. The notice has the first of them, and names the `others`.
-- bound: the findings times the receivers
-- params: receivers (a JSON object with the lowest rank that each wants), named_max, now
WITH due AS MATERIALIZED (
    SELECT f.*, r.key AS receiver,
           row_number() OVER (PARTITION BY r.key, f.episode
                              ORDER BY f.rank DESC, f.finding -> 'place') AS place
      FROM awa.findings f, jsonb_each(%(receivers)s::jsonb) r
     WHERE f.episode IS NOT NULL AND f.seen_at = %(now)s AND f.rank >= r.value::int
       AND f.rank > coalesce((f.announced -> r.key)::int, 0)
), updated_findings AS (
    UPDATE awa.findings f SET announced = f.announced || d.ranks
      FROM (SELECT k.key, jsonb_object_agg(k.receiver, k.rank) AS ranks FROM due k GROUP BY 1) d
     WHERE f.key = d.key
)
INSERT INTO awa.notices (receiver, episode, event, finding, began_at, at)
SELECT d.receiver, d.episode,
       CASE WHEN EXISTS (SELECT FROM awa.findings f
                          WHERE f.episode = d.episode AND f.announced ? d.receiver)
            THEN 'worsened' ELSE 'began' END,
       d.finding || (SELECT jsonb_build_object('more', count(*), 'others', coalesce(
                                jsonb_agg(o.finding ORDER BY o.place)
                                    FILTER (WHERE o.place <= %(named_max)s + 1), '[]'))
                       FROM due o
                      WHERE o.receiver = d.receiver AND o.episode = d.episode AND o.place > 1),
       d.began_at, d.seen_at
  FROM due d WHERE d.place = 1 ORDER BY d.rank DESC, d.began_at, d.finding -> 'place'


-- name: end_findings
-- Ends the findings that have been absent for long enough. Each recent ending of a finding makes
-- that time four times as long. A receiver gets the end of an episode with its last finding.
-- `still_reported` has the codes of the present findings that may have taken its place.
-- bound: the findings times the receivers, and the present findings for each notice
-- params: findings (as in see_findings), quiet_s, quiet_max_s, now
-- A finding that was last seen in the future has been absent since the clock was set back.
WITH ended AS MATERIALIZED (
    SELECT f.* FROM awa.findings f
     WHERE f.finding IS NOT NULL AND f.seen_at <> %(now)s
       AND (f.episode IS NULL OR abs(extract(epoch FROM %(now)s - f.seen_at))
                                 >= least(%(quiet_s)s * 4 ^ least(f.endings, 9), %(quiet_max_s)s))
), updated_findings AS (
    UPDATE awa.findings f
       SET finding = NULL, episode = NULL, announced = '{}', is_shared = false,
           endings = f.endings + (f.episode IS NOT NULL)::int
     WHERE f.key IN (SELECT e.key FROM ended e)
), lasting AS MATERIALIZED (
    SELECT DISTINCT f.episode, r FROM awa.findings f, jsonb_object_keys(f.announced) r
     WHERE f.key NOT IN (SELECT e.key FROM ended e)
), ends AS (
    SELECT DISTINCT ON (e.episode, r) r AS receiver, e.*
      FROM ended e, jsonb_object_keys(e.announced) r
     WHERE NOT EXISTS (SELECT FROM lasting l WHERE l.episode = e.episode AND l.r = r.r)
     ORDER BY e.episode, r, e.seen_at DESC, e.finding -> 'place'
), present AS MATERIALIZED (
    SELECT n.key, f.* FROM jsonb_to_recordset(%(findings)s::jsonb) n(key text, finding jsonb),
           jsonb_to_record(n.finding) f(code text, severity text, kind text, queues text[])
     WHERE f.severity <> 'note'
)
INSERT INTO awa.notices (receiver, episode, event, finding, began_at, at)
SELECT e.receiver, e.episode, 'ended',
       e.finding || jsonb_build_object('is_shared', e.is_shared, 'still_reported', ARRAY(
           SELECT DISTINCT p.code FROM present p
            WHERE e.is_shared OR p.key = e.key OR p.kind = e.finding ->> 'kind'
               OR e.finding -> 'queues' ?| p.queues
               -- Without these processes, many findings end because nothing happens any more.
               OR p.code IN ('no_workers', 'no_leader')
            ORDER BY 1)),
       e.began_at, e.seen_at
  FROM ends e ORDER BY e.episode, e.receiver


-- name: forget_findings
-- Deletes the findings that have stayed away, and gives up old notices. Returns their receivers.
-- bound: the findings and the undelivered notices
-- params: calm_s, keep_s, now
WITH calm AS (
    DELETE FROM awa.findings f
     WHERE f.finding IS NULL AND f.seen_at < %(now)s - make_interval(secs => %(calm_s)s)
), old AS (
    DELETE FROM awa.notices n WHERE n.at < %(now)s - make_interval(secs => %(keep_s)s)
    RETURNING n.receiver
)
SELECT o.receiver, count(*) AS notices FROM old o GROUP BY o.receiver


-- name: take_notice
-- Returns the next notice of a receiver that is due, and reserves it for one attempt. The notices
-- of one episode keep their order, and new notices go before retries.
-- bound: the undelivered notices
-- params: receiver, reserved_s
-- Recipients that have a notice must get the next one of its episode, so the notice gets a last
-- attempt for the others at once.
UPDATE awa.notices n
   SET attempts = n.attempts + 1, retry_at = now() + make_interval(secs => %(reserved_s)s)
  FROM (SELECT k.* FROM (
            SELECT DISTINCT ON (e.episode) e.id, e.retry_at, e.attempts,
                   e.delivered <> '{}' AND count(*) OVER (PARTITION BY e.episode) > 1 AS is_last
              FROM awa.notices e WHERE e.receiver = %(receiver)s ORDER BY e.episode, e.id) k
         WHERE k.retry_at <= now() OR k.is_last
         ORDER BY k.attempts > 0 AND NOT k.is_last, k.id LIMIT 1) next
 WHERE n.id = next.id AND n.attempts = next.attempts
RETURNING n.*, next.is_last AS is_last_attempt, awa.fleet_name() AS database


-- name: delete_notice
-- Deletes a notice that was delivered.
-- params: id
DELETE FROM awa.notices n WHERE n.id = %(id)s


-- name: postpone_notice
-- Records why a notice wasn't delivered. The wait doubles with each attempt.
-- params: id, error, delivered (the recipients that have it), first_s, longest_s
UPDATE awa.notices n
   SET error = %(error)s, delivered = %(delivered)s, retry_at = now() + make_interval(
           secs => least(%(first_s)s * 2 ^ least(n.attempts - 1, 20), %(longest_s)s))
 WHERE n.id = %(id)s


-- name: failing_receivers
-- Returns the receivers whose notices wait after a failed attempt, with the newest error.
-- bound: the undelivered notices
-- A receiver that is no longer configured gets no more attempts, and soon drops out.
SELECT n.receiver, count(*) AS notices,
       (array_agg(n.error ORDER BY n.retry_at DESC) FILTER (WHERE n.error IS NOT NULL))[1] AS error
  FROM awa.notices n GROUP BY n.receiver
HAVING bool_or(n.error IS NOT NULL AND n.retry_at > now() - interval '10 minutes')
 ORDER BY n.receiver


-- name: outage
-- Returns the details of the event that sums up the last outage of a breaker's finding, and the
-- totals of all its outages.
-- index: events_without_jobs
-- bound: the events since the finding began
-- params: rule_id, since (when the breaker last opened for the value), began_at
-- The same jobs may be delayed each time, so those numbers can't be added.
SELECT e.details, totals.* FROM awa.events e
 CROSS JOIN LATERAL (
       SELECT count(*) AS openings, max((o.details ->> 'delayed')::bigint) AS most_delayed,
              sum((o.details ->> 'failed')::bigint) AS failed
         FROM awa.events o
        WHERE NOT starts_with(o.action, 'job.') AND o.action = e.action AND o.subject = e.subject
          AND o.at BETWEEN least(%(began_at)s, e.at) AND e.at
          AND o.details -> 'value' IS NOT DISTINCT FROM e.details -> 'value') totals
 WHERE NOT starts_with(e.action, 'job.') AND e.action = 'rule.closed' AND e.subject = %(rule_id)s
   AND e.at > %(since)s::text::timestamptz
   AND (e.details ->> 'opened_at')::timestamptz = %(since)s::text::timestamptz
 ORDER BY e.at LIMIT 1


-- name: quoted_jobs
-- Returns jobs whose values a finding may quote, by the subject of that finding: for a rule's value
-- one that failed, one that is held and, if the rule only observes, one that waits; for a rule one
-- that it holds; for a queue its first jobs. Each rule and value also has a row with the filter.
-- index: rule_failures (rule_id, value_key, at), deferred_jobs_held, deferred_jobs_held_by_value,
--        the indexes of awa.find_job and awa.lane_backlog
-- bound: two jobs for each value in force, examined_max for each rule that observes, and tagged_max
--        for each queue
-- params: rules, queues, examined_max, tagged_max
WITH rules AS MATERIALIZED (
    SELECT r.id, r.spec, r.filter FROM awa.active_rules r WHERE r.id = ANY (%(rules)s::text[]::uuid[])
), quoted_values AS MATERIALIZED (
    SELECT r.*, v.value_key, r.id || ' ' || v.value_key AS subject
      FROM rules r JOIN awa.rule_values v ON v.rule_id = r.id
     WHERE v.state <> 'closed' AND r.spec ->> 'per' <> 'kind'
), named AS (
    SELECT v.subject, k.job_id FROM quoted_values v CROSS JOIN LATERAL (
           (SELECT f.job_id FROM awa.rule_failures f
             WHERE f.rule_id = v.id AND f.value_key = v.value_key ORDER BY f.at DESC LIMIT 1)
           UNION
           (SELECT h.job_id FROM awa.held_by_value h
             WHERE h.rule_id = v.id AND h.value_key = v.value_key LIMIT 1)) k
    UNION ALL
    SELECT r.id::text, k.job_id FROM rules r CROSS JOIN LATERAL (
           SELECT d.job_id FROM awa.deferred_jobs d WHERE d.held_by = r.id LIMIT 1) k
), jobs AS (
    SELECT n.subject, j.args, j.metadata, j.tags FROM named n, awa.find_job(n.job_id) j
    UNION ALL
    (SELECT DISTINCT ON (1) r.id || ' ' || awa.value_key(value), j.args, j.metadata, j.tags
       FROM rules r CROSS JOIN LATERAL (
            SELECT b.kind, b.args, b.metadata, b.tags FROM awa.lane_backlog b
             WHERE b.queue = coalesce(r.filter ->> 'queue', b.queue) LIMIT %(examined_max)s) j,
            awa.rule_value(r.spec ->> 'per', substr(r.spec ->> 'per', 5), j.kind, j.tags, j.args,
                           j.metadata) value
      WHERE awa.observes(r.spec) AND r.id IN (SELECT v.id FROM quoted_values v))
    UNION ALL
    SELECT q.queue, j.* FROM unnest(%(queues)s::text[]) q(queue) CROSS JOIN LATERAL (
           SELECT b.args, b.metadata, b.tags FROM awa.lane_backlog b WHERE b.queue = q.queue
            LIMIT %(tagged_max)s) j
)
SELECT j.subject, true AS is_job, CASE WHEN awa.args_are_small(j.args) THEN j.args END AS args,
       j.metadata, j.tags
  FROM jobs j
UNION ALL
SELECT k.subject, false, (k.filter -> 'args_contains')::json, NULL, NULL
  FROM (SELECT v.subject, v.filter FROM quoted_values v
        UNION ALL SELECT r.id::text, r.filter FROM rules r) k
