-- Functions that record the outcomes of attempts for breakers. They run in the transaction that
-- ends the attempts, so they cover workers of every release. They only insert rows, and never wait.

-- Returns the active breakers that match the jobs at these positions, with each job's value.
-- index: the indexes of awa.rule_verdicts
CREATE OR REPLACE FUNCTION awa.breakers_of(p_lanes int[], p_seqs bigint[])
RETURNS TABLE (rule_id uuid, lane_seq bigint, job_id bigint, value text, value_key bigint)
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN QUERY
    SELECT matched.rule_id, matched.lane_seq, matched.job_id, matched.value, matched.value_key
      FROM (SELECT given.lane, range_agg(int8range(given.seq, given.seq + 1)) AS seqs
              FROM unnest(p_lanes, p_seqs) given(lane, seq) GROUP BY 1) by_lane
     CROSS JOIN LATERAL (
           SELECT array_agg(rule.id) AS ids FROM awa.active_rules rule, awa.lanes queue_lane
            WHERE rule.action = 'breaker' AND queue_lane.lane_id = by_lane.lane
              AND (rule.queues IS NULL OR queue_lane.queue = ANY (rule.queues))
           HAVING count(*) > 0) breakers
     CROSS JOIN LATERAL awa.rule_verdicts(by_lane.lane, by_lane.seqs, NULL, breakers.ids) matched
     WHERE matched.verdict;
END $$;

-- Counts completed attempts as successes.
-- bound: the given rows
-- While nothing fails, it counts at most 100 attempts per call, because a breaker reads no more.
CREATE OR REPLACE FUNCTION awa.tally_completions(p_lanes int[], p_seqs bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    healthy_max constant int := 100;
BEGIN
    IF cardinality(p_seqs) > healthy_max AND NOT EXISTS (
           SELECT FROM awa.rule_failures failure
            WHERE failure.at > now() - interval '10 minutes') THEN
        p_lanes := p_lanes[:healthy_max]; p_seqs := p_seqs[:healthy_max];
    END IF;
    INSERT INTO awa.rule_tallies (rule_id, size, keys, succeeded, failed)
    SELECT by_value.rule_id, count(*), array_agg(by_value.value_key), array_agg(by_value.jobs),
           array_agg(0)
      FROM (SELECT matched.rule_id, matched.value_key, count(*) AS jobs
              FROM awa.breakers_of(p_lanes, p_seqs) matched GROUP BY 1, 2) by_value
     GROUP BY by_value.rule_id;
END $$;

-- Returns whether an attempt has only asked to be repeated later: with RetryAfter, or with Celery's
-- `retry(countdown=...)` and no exception.
-- params: as in awa.finish
CREATE OR REPLACE FUNCTION awa.is_pacing(p_outcome text, p_error jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_outcome = 'retried' AND p_error IS NULL
           OR (p_error ->> 'kind' = 'RetryAfter' OR p_error ->> 'wait' = 'pacing') IS TRUE;

-- Returns whether the end of an attempt is a failure (true), a success (false) or no evidence
-- (null).
-- params: as in awa.finish; whether the leader has ended it; whether it ran a Celery task
-- A lost worker says nothing about a service. Celery has no terminal errors: its tasks fail when
-- they aren't retried, and its retries become snoozes near max_attempts.
CREATE OR REPLACE FUNCTION awa.is_failure(p_outcome text, p_error jsonb, p_is_rescue boolean,
                                          p_is_celery boolean) RETURNS boolean
LANGUAGE sql IMMUTABLE RETURN CASE
    WHEN p_outcome IN ('completed', 'waiting') THEN false
    WHEN p_error -> 'counts' = 'false'
         OR p_is_rescue AND p_error ->> 'kind' IS DISTINCT FROM 'DeadlineExceeded'
         OR p_error ->> 'kind' IN ('RuntimeLost', 'WorkerKilled', 'ProcessDied', 'UnknownJobKind',
                                   'TerminalError') THEN NULL
    WHEN p_outcome = 'retried'
         OR p_is_celery AND p_outcome IN ('failed', 'snoozed') AND p_error IS NOT NULL
    THEN true END;

-- Counts the attempts that awa.finish is about to end, and returns how it should end them, and the
-- failures for awa.note_failures. A retry under an open breaker becomes a snooze, which uses no
-- attempt. A Celery task then keeps its number of retries.
-- index: the indexes of awa.own_positions and awa.breakers_of; rule_values primary key
-- bound: the given rows
-- params: as awa.finish
-- Two kinds of failures count as undecided. One is a failed probe, which says nothing about the
-- service's usual success rate. The other is a repeated failure during a recovery that a job
-- without earlier failures began: the failing job itself may be at fault.
CREATE OR REPLACE FUNCTION awa.tally_endings(
    p_runtime uuid, p_lanes int[], p_claim_nos bigint[], p_seqs bigint[], p_errors jsonb[],
    INOUT outcomes text[], INOUT metadata jsonb[], OUT failures awa.rule_failures[])
LANGUAGE plpgsql VOLATILE AS $$
#variable_conflict use_variable
DECLARE
    owned constant int8multirange := (
        SELECT range_agg(claim.own)
          FROM awa.own_positions(p_runtime, p_lanes, p_claim_nos, p_seqs) claim);
    judged record;
    spared bigint[];
BEGIN
    -- 1. Classify the attempts that the caller still owns.
    SELECT array_agg(ending.lane) AS lanes, array_agg(ending.seq) AS seqs,
           range_agg(int8range(ending.seq, ending.seq + 1)) FILTER (WHERE ending.has_failed)
               AS failed,
           range_agg(int8range(ending.seq, ending.seq + 1)) FILTER (WHERE NOT ending.has_failed)
               AS succeeded,
           array_agg(ending.seq) FILTER (WHERE ending.has_failed AND ending.outcome <> 'failed')
               AS retried,
           array_agg(ending.seq)
               FILTER (WHERE awa.is_pacing(ending.outcome, ending.error) OR ending.error ? 'wait')
               AS requested
      INTO judged
      FROM (SELECT given.*, awa.is_failure(given.outcome, given.error, p_runtime IS NULL,
                       given.error IS NOT NULL AND given.outcome <> 'retried' AND (
                           SELECT entry.metadata ? 'celery' FROM awa.ready_entries entry
                            WHERE entry.lane_id = given.lane AND entry.lane_seq >= given.seq
                              AND entry.lane_seq < given.seq + 1 ORDER BY entry.lane_seq LIMIT 1))
                       AS has_failed
              FROM unnest(p_lanes, p_seqs, outcomes, p_errors) given(lane, seq, outcome, error)
             WHERE owned @> given.seq OFFSET 0) ending
     WHERE ending.outcome <> 'returned';
    IF judged.seqs IS NULL THEN RETURN; END IF;
    -- 2. Count them for each breaker that matches them.
    WITH attempts AS MATERIALIZED (
        SELECT matched.*, (judged.failed @> matched.lane_seq) IS TRUE AS has_failed,
               (judged.succeeded @> matched.lane_seq) IS TRUE AS has_succeeded,
               tracked.state IN ('open', 'recovering')
               AND NOT awa.observes(rule.spec) AS is_protected,
               (CASE WHEN tracked.state IN ('open', 'overdue') THEN true
                     WHEN tracked.state = 'recovering' AND tracked.had_untried
                     THEN (SELECT entry.errors <> '[]' FROM awa.ready_entries entry
                            WHERE entry.job_id = matched.job_id
                              AND (entry.lane_seq = matched.lane_seq) IS TRUE)
                END) IS TRUE AS is_set_aside
          FROM awa.breakers_of(judged.lanes, judged.seqs) matched
          JOIN awa.rules rule ON rule.id = matched.rule_id
          LEFT JOIN awa.rule_values tracked
            ON tracked.rule_id = matched.rule_id AND tracked.value_key = matched.value_key
    ), counted AS (
        INSERT INTO awa.rule_tallies (rule_id, size, keys, succeeded, failed, undecided)
        SELECT ended.rule_id, count(*), array_agg(ended.value_key),
               array_agg(ended.has_succeeded::int),
               array_agg((ended.has_failed AND NOT ended.is_set_aside)::int),
               array_agg((NOT ended.has_succeeded
                          AND (ended.is_set_aside OR NOT ended.has_failed))::int)
          FROM attempts ended GROUP BY ended.rule_id
    )
    SELECT array_agg((ended.rule_id, ended.value_key, NULL, ended.job_id, NULL,
                      left(ended.value, 200), (ended.lane_seq = ANY (judged.requested)) IS TRUE,
                      NULL, NULL, ended.lane_seq, NULL)::awa.rule_failures)
               FILTER (WHERE ended.has_failed),
           array_agg(ended.lane_seq)
               FILTER (WHERE ended.is_protected AND ended.lane_seq = ANY (judged.retried))
      INTO failures, spared FROM attempts ended;
    -- 3. Turn the retries that a breaker protects into snoozes.
    IF spared IS NULL THEN RETURN; END IF;
    SELECT array_agg(CASE WHEN ending.is_spared THEN 'snoozed'
                          ELSE ending.outcome END ORDER BY ending.no),
           array_agg(CASE WHEN ending.is_spared THEN ending.changes - 'celery'
                          ELSE ending.changes END
                     ORDER BY ending.no) INTO outcomes, metadata
      FROM (SELECT given.*, given.seq = ANY (spared) AS is_spared
              FROM unnest(p_seqs, outcomes, metadata) WITH ORDINALITY
                   given(seq, outcome, changes, no)) ending;
END $$;

-- Stores the failures of ended attempts, with the time of each job's retry. If a failure didn't use
-- up an attempt, its error is marked, so that `awa why` leaves it out.
-- index: deferred_jobs and rule_values primary keys
-- RetryAfter may store no error, so the last one can be from an earlier attempt.
CREATE OR REPLACE FUNCTION awa.note_failures(p_failures awa.rule_failures[]) RETURNS void
LANGUAGE sql VOLATILE AS $$
    UPDATE awa.deferred_jobs deferred SET errors = jsonb_set(deferred.errors, '{-1,spared}', 'true')
     WHERE (deferred.state = 'scheduled') IS TRUE
       AND awa.iso_time(deferred.errors -> -1 ->> 'at') >= now()
       AND deferred.job_id = ANY (ARRAY(
           SELECT failure.job_id FROM unnest(p_failures) failure
             JOIN awa.rule_values tracked USING (rule_id, value_key)
            WHERE tracked.state IN ('open', 'recovering')));
    INSERT INTO awa.rule_failures
           (rule_id, value_key, job_id, value, lane_seq, run_at, is_requested, is_urgent,
            has_overrun, took_s)
    SELECT failure.rule_id, failure.value_key, failure.job_id, failure.value, failure.lane_seq,
           deferred.run_at, failure.is_requested,
           (deferred.run_at IS NULL OR deferred.attempt + 1 >= deferred.max_attempts
            OR to_jsonb(deferred.attempt) >= deferred.metadata #> '{celery,_call,max_retries}')
               IS TRUE,
           (NOT failure.is_requested
            AND deferred.errors -> -1 ->> 'kind' = 'DeadlineExceeded') IS TRUE,
           jsonb_path_query_first(deferred.errors,
                                  '$[last].duration_s ? (@.type() == "number")')::float8
      FROM unnest(p_failures) failure
      LEFT JOIN LATERAL (SELECT deferred.* FROM awa.deferred_jobs deferred
                          WHERE deferred.job_id = failure.job_id OFFSET 0) deferred
        ON true;
$$;

-- Stores the jobs that were sleeping in a backoff when a breaker was created, so that one that is
-- created during an outage wakes them too.
-- params: new breakers; retryable jobs
-- RetryAfter stores no error, so the last error must be from the last attempt.
CREATE OR REPLACE FUNCTION awa.note_earlier_failures(p_rules uuid[], p_ids bigint[]) RETURNS void
LANGUAGE sql VOLATILE AS $$
    INSERT INTO awa.rule_failures (rule_id, value_key, at, job_id, value, run_at)
    SELECT matched.rule_id, matched.value_key, matched.created_at, matched.job_id,
           left(matched.value, 200), matched.run_at
      FROM awa.rule_verdicts(NULL, NULL, p_ids, p_rules) matched
     WHERE matched.verdict
       AND (SELECT deferred.deferred_at < matched.created_at AND NOT error ? 'wait'
                   AND error -> 'attempt' = to_jsonb(deferred.attempt)
                   AND awa.is_failure('retried', error, false, false)
              FROM awa.deferred_jobs deferred, jsonb_extract_path(deferred.errors, '-1') error
             WHERE deferred.job_id = matched.job_id);
$$;
