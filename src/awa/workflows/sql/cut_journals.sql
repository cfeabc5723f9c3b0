-- Functions that choose the part of a journal that a rerun from a step keeps. The cut is the first
-- entry of that step. See docs/internals/workflows.md#journal-and-replay for the entries and their
-- rounds.

-- Returns the name in the key of a call, without its branches and its count.
CREATE OR REPLACE FUNCTION awa.step_name(p_key text) RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN regexp_replace(p_key, '^.*#[0-9]+/|#[0-9]+(![0-9]*)?$', '', 'g');

-- Returns the key of the call that an entry belongs to.
CREATE OR REPLACE FUNCTION awa.call_of(p_key text) RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN regexp_replace(p_key, '![^#]*$', '');

-- Returns the branches in the key of a call.
CREATE OR REPLACE FUNCTION awa.path_of_call(p_key text) RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN coalesce(substring(p_key FROM '^.*#[0-9]+/'), '');

-- Returns whether an operator's name for a step means this key: pack, pack#2 or ship#1/pack#2. The
-- name of a signal needs no prefix.
CREATE OR REPLACE FUNCTION awa.names_step(p_step text, p_key text) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN strpos(p_key, p_step) = 0 THEN false
                WHEN p_key = p_step || '#1' THEN true
                ELSE ARRAY[p_step, 'receive:' || p_step] && ARRAY[
                     awa.step_name(p_key), awa.call_of(p_key),
                     substr(awa.call_of(p_key), length(awa.path_of_call(p_key)) + 1)] END;

-- Returns whether two values of workflow_steps.branch lie in different branches of one group.
CREATE OR REPLACE FUNCTION awa.are_concurrent(p_branch text, p_other text) RETURNS boolean
LANGUAGE sql IMMUTABLE STRICT
    RETURN (SELECT min(u.no) % 2 = 0  -- the first difference is an index, and not a group
              FROM unnest(string_to_array(p_branch, '/'), string_to_array(p_other, '/'))
                   WITH ORDINALITY u(own, other, no)
             WHERE u.own <> u.other) IS TRUE;

-- Returns whether an entry is a call that runs or waits, and not a marker or a note about a call.
CREATE OR REPLACE FUNCTION awa.is_step(p_type text, p_function text) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_type NOT IN ('handled', 'rejected')
       AND (p_function IN ('awa.first', 'awa.on_cancel', 'awa.patched')) IS NOT TRUE;

-- Returns whether a copy can inherit an entry. It gets no signals that the original has skipped,
-- and its asyncio.timeout blocks have their whole time again.
CREATE OR REPLACE FUNCTION awa.is_heritable(p_type text, p_function text, p_wake_at timestamptz)
RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN p_type <> 'rejected' AND (p_type <> 'handled'
        OR p_wake_at IS NULL AND p_function IS DISTINCT FROM 'awa.step');

-- Returns the events of a journal's rounds, with the key of their call, and whether they precede
-- the cut. The round after the cut has the event that caused it, so it counts up to the first event
-- of a later call. An expiry in that round is only known to precede a cut of the same batch.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries and events of the workflow
CREATE OR REPLACE FUNCTION awa.events_at_cut(p_cut awa.workflow_steps)
RETURNS TABLE (round bigint, no bigint, event text, call text, is_expiry boolean,
               is_unclear boolean, precedes boolean)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT k.round, k.no, k.event, k.call, k.is_expiry,
           k.is_next AND k.is_unclear AND NOT bool_or(k.is_next AND k.is_later) OVER so_far,
           k.round < p_cut.id OR k.is_next
               AND NOT bool_or(k.is_next AND (k.is_later OR k.is_unclear)) OVER so_far
      FROM (SELECT r.id AS round, e.no, e.event, c.call, x.is_expiry, r.is_next,
                   x.is_expiry AND r.recorded_at <> p_cut.recorded_at AS is_unclear,
                   r.is_next AND ((SELECT min(s.id) FROM awa.workflow_steps s
                                    WHERE s.workflow_id = p_cut.workflow_id
                                      AND s.key IN (c.call, c.call || '!', c.call || '!1'))
                                  >= p_cut.id) IS TRUE AS is_later
              FROM (SELECT s.id, s.recorded_at, s.value,
                           (s.id = min(s.id) FILTER (WHERE s.id > p_cut.id) OVER ()) IS TRUE
                               AS is_next
                      FROM awa.workflow_steps s
                     WHERE s.workflow_id = p_cut.workflow_id AND s.key ~ '^#[0-9]+!$') r
             CROSS JOIN json_array_elements_text(r.value) WITH ORDINALITY e(event, no)
             CROSS JOIN LATERAL (SELECT e.event ~ '~timeout[0-9]+$') x(is_expiry)
             CROSS JOIN regexp_replace(e.event, CASE WHEN x.is_expiry
                  THEN '^(.*/)?>|~timeout[0-9]+$' ELSE '^=|!$' END, '', 'g') c(call)) k
    WINDOW so_far AS (ORDER BY k.round, k.no);
END;

-- As awa.cut_journal, for a journal with rounds. It keeps the calls that had ended before the cut.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries and events of the workflow
-- A call without an event had no other branch beside it, or has lost a race. If a race ends after
-- the cut, such a wait may be part of it. It then restarts, which is harmless if it isn't.
-- The failure of the workflow interrupts waits as a race does.
CREATE OR REPLACE FUNCTION awa.cut_branches(
    p_cut awa.workflow_steps, OUT is_unclear boolean, OUT kept bigint[], OUT last_round bigint,
    OUT last_events json)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    WITH events AS MATERIALIZED (
        SELECT * FROM awa.events_at_cut(p_cut)
    ), entries AS MATERIALIZED (
        SELECT s.*, awa.call_of(s.key) AS call, s.key ~ '^#[0-9]+!$' AS is_round
          FROM awa.workflow_steps s
         WHERE s.workflow_id = p_cut.workflow_id AND awa.is_heritable(s.type, s.function, s.wake_at)
    ), later AS MATERIALIZED (
        SELECT min(s.id) FILTER (WHERE s.is_round) AS round,
               bool_or(s.function = 'awa.first' AND s.type = 'step') IS TRUE
               OR EXISTS (SELECT FROM events e WHERE e.is_expiry AND NOT e.precedes)
               OR (SELECT f.state = 'failed' FROM awa.finished_jobs f
                    WHERE f.job_id = p_cut.workflow_id) AS has_race
          FROM entries s WHERE s.id > p_cut.id
    ), calls AS (
        SELECT s.call, min(s.id) AS id, array_agg(s.id) AS ids,
               bool_or(s.function = 'awa.on_cancel') IS TRUE AS is_on_cancel,
               min(s.id) < p_cut.id AND coalesce(min(e.precedes::int) = 1, (
                   bool_or(s.type = 'children' AND s.recorded_at = p_cut.recorded_at)
                   OR bool_or(s.function = 'awa.first' AND s.id > p_cut.id)
                   OR (SELECT l.has_race FROM later l) AND bool_and(s.type = 'receive'
                       OR s.type = 'sleep' AND s.wake_at > p_cut.recorded_at)) IS NOT TRUE)
                   AS has_ended
          FROM entries s
          LEFT JOIN (SELECT x.call COLLATE "C", bool_or(x.precedes) AS precedes FROM events x
                      GROUP BY 1) e ON e.call = s.call
         WHERE NOT s.is_round GROUP BY s.call
    ), judged AS (  -- the on_cancel of a kept step in another branch may be recorded after the cut
        SELECT c.ids, c.has_ended OR c.is_on_cancel AND NOT starts_with(p_cut.key, b.path)
                   AND bool_and(c.has_ended) FILTER (WHERE NOT c.is_on_cancel)
                       OVER (PARTITION BY b.path ORDER BY c.id) AS is_kept
          FROM calls c, awa.path_of_call(c.call) b(path)
    )
    SELECT EXISTS (SELECT FROM events e WHERE e.is_unclear),
           ARRAY(SELECT unnest(j.ids) FROM judged j WHERE j.is_kept
                 UNION ALL
                 SELECT s.id FROM entries s WHERE s.is_round AND s.id <= coalesce(l.round, s.id)),
           l.round,
           to_json(ARRAY(SELECT e.event FROM events e WHERE e.round = l.round AND e.precedes
                          ORDER BY e.no))
      INTO is_unclear, kept, last_round, last_events FROM later l;
END $$;

-- Returns whether a workflow went on after a failed child or step, a timeout, or any other
-- exception. An expiry that has failed its attempt has an entry which takes it back.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries and events of the workflow
CREATE OR REPLACE FUNCTION awa.has_caught_failure(p_workflow bigint) RETURNS boolean
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN (
        SELECT bool_or(s.compensates
                       OR s.type = 'children' AND o.id IS NOT NULL AND o.function IS NULL
                       OR s.type = 'failed_step' AND s.wake_at IS NULL AND o.id IS NULL
                       OR s.type = 'timeout' AND s.value IS NULL)
               OR sum(r.expiries) > count(*) FILTER (WHERE s.key ~ '~timeout[0-9]+![0-9]+$')
          FROM awa.workflow_steps s
          LEFT JOIN LATERAL (SELECT x.id, x.function FROM awa.workflow_steps x
                              WHERE x.workflow_id = p_workflow AND x.key = s.key || '!'
                             OFFSET 0) o ON true
         CROSS JOIN LATERAL (
               SELECT count(*)
                 FROM json_array_elements_text(CASE WHEN s.key ~ '^#[0-9]+!$' THEN s.value END) e
                WHERE e ~ '~timeout[0-9]+$') r(expiries)
         WHERE s.workflow_id = p_workflow) IS TRUE;
END $$;

-- Returns why a failed workflow can't be rerun from a step, or null. A failure cancels no children,
-- so descendants at any depth may still be open.
-- index: workflow_inbox (workflow_id, step_id); the indexes of awa.descendants and
--        awa.failed_children
-- bound: the journals and failed children of the workflow and its descendants
CREATE OR REPLACE FUNCTION awa.refusal_of_failed(p_workflow bigint) RETURNS text
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
    family constant int8multirange
        := awa.descendants(p_workflow) + int8multirange(int8range(p_workflow, p_workflow + 1));
BEGIN
    IF awa.has_caught_failure(p_workflow) THEN RETURN 'failure_caught'; END IF;
    PERFORM FROM unnest(family) r(ids) CROSS JOIN LATERAL (
            SELECT i.step_id, sum(i.delta) AS not_completed FROM awa.workflow_inbox i
             WHERE i.workflow_id >= lower(r.ids) AND i.workflow_id < upper(r.ids)
             GROUP BY i.step_id) k
      WHERE k.not_completed > (SELECT count(*) FROM awa.failed_children(k.step_id, now())) LIMIT 1;
    RETURN CASE WHEN FOUND THEN 'children_open' END;
END $$;

-- Returns the given entries of a failed workflow without the calls of children that have failed or
-- were cancelled. They have no result that a copy could keep.
-- index: workflow_steps (workflow_id, key), workflow_values (step_id); finished_jobs_failed_children
-- bound: the entries of the workflow
CREATE OR REPLACE FUNCTION awa.without_failed_calls(p_workflow bigint, p_entries bigint[])
RETURNS bigint[]
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN ARRAY(
        SELECT unnest(p_entries)
        EXCEPT
        SELECT unnest(array_agg(s.id)) FROM awa.workflow_steps s WHERE s.workflow_id = p_workflow
         GROUP BY awa.call_of(s.key)
        HAVING NOT bool_or(s.key = awa.call_of(s.key) || '!')  -- the loser of a decided race
           AND bool_or(s.type = 'children' AND (
               EXISTS (SELECT FROM awa.finished_jobs f
                        WHERE f.parent_step = s.id AND f.state <> 'completed' OFFSET 0)
               OR EXISTS (SELECT FROM awa.workflow_values v
                           WHERE v.step_id = s.id AND v.error IS NOT NULL OFFSET 0))));
END $$;

-- Returns the entries of a completed or failed workflow that a rerun from a step keeps, and the
-- events that remain of the last kept round. Or the refusal: workflow_child, step_not_found,
-- children_open, failure_caught, or step_overlaps if the journal doesn't say what had ended before
-- the step. It is inlined.
-- index: workflow_steps (workflow_id, key), workflow_chores (workflow_id, step_id); finished_jobs
--        primary key
-- bound: the entries of the workflow
-- A signal is cut by its name if no step has it. Children that were recorded together were started
-- by one awa.gather, so neither had ended before the other.
CREATE OR REPLACE FUNCTION awa.cut_journal(p_workflow bigint, p_step text)
RETURNS TABLE (refusal text, kept bigint[], last_round bigint, last_events json,
               cut awa.workflow_steps)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT CASE WHEN f.parent_step > 0 THEN 'workflow_child'
                WHEN (c.cut).id IS NULL THEN 'step_not_found'
                WHEN EXISTS (SELECT FROM awa.workflow_chores h WHERE h.workflow_id = p_workflow
                                AND h.action IN ('abandon', 'outlast') OFFSET 0)
                    THEN 'children_open'
                WHEN coalesce(b.is_unclear, j.has_unordered_branches) THEN 'step_overlaps'
                WHEN f.state = 'failed' THEN awa.refusal_of_failed(p_workflow) END,
           CASE WHEN f.state = 'failed'
                THEN awa.without_failed_calls(p_workflow, coalesce(b.kept, j.earlier))
                ELSE coalesce(b.kept, j.earlier, '{}') END,
           b.last_round, b.last_events, c.cut
      FROM (SELECT (SELECT s FROM awa.workflow_steps s
                     WHERE s.workflow_id = p_workflow AND awa.names_step(p_step, s.key)
                       AND awa.is_step(s.type, s.function)
                     ORDER BY s.type IN ('receive', 'signal', 'timeout'), s.id LIMIT 1)
            OFFSET 0) c(cut)
      LEFT JOIN LATERAL (SELECT x.state, x.parent_step FROM awa.finished_jobs x
                          WHERE x.job_id = p_workflow OFFSET 0) f ON true
     CROSS JOIN LATERAL (
           SELECT array_agg(s.id) FILTER (
                      WHERE s.id < (c.cut).id AND awa.is_heritable(s.type, s.function, s.wake_at)
                        AND (s.type <> 'children' OR s.recorded_at <> (c.cut).recorded_at))
                      AS earlier,
                  bool_or(s.key = '#1!') AS has_rounds,
                  bool_or(s.function IS NULL AND s.type IN ('step', 'children')
                          AND strpos(s.key, '/') > 0) AS has_unordered_branches
             FROM awa.workflow_steps s WHERE s.workflow_id = p_workflow) j
      LEFT JOIN LATERAL (SELECT x.* FROM awa.cut_branches(c.cut) x
                          WHERE j.has_rounds AND (c.cut).id IS NOT NULL OFFSET 0) b ON true;
END;

-- Returns whether the failure of an inline step has failed its workflow, and no retry has followed.
-- A copy that inherits it runs the step again, as a retry would.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries of the workflow
CREATE OR REPLACE FUNCTION awa.awaits_retry(p_workflow bigint, p_key text) RETURNS boolean
LANGUAGE sql STABLE
    RETURN (SELECT bool_or(s.key = awa.call_of(p_key) || '!')
                   AND NOT bool_or(starts_with(s.key, awa.call_of(p_key) || '/'))
              FROM awa.workflow_steps s WHERE s.workflow_id = p_workflow);

-- Returns the steps that ran concurrently with a cut, whichever ended first.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries and events of the workflow
-- Older releases recorded no branch. Their keys and events only show that a call was in some group,
-- so such a step isn't certain.
CREATE OR REPLACE FUNCTION awa.steps_beside(p_cut awa.workflow_steps)
RETURNS TABLE (id bigint, is_certain boolean)
LANGUAGE sql STABLE BEGIN ATOMIC
    WITH steps AS (
        SELECT s.id, s.key, s.branch,
               s.type = 'children' AND p_cut.type = 'children' AND s.recorded_at = p_cut.recorded_at
                   OR awa.are_concurrent(s.branch, p_cut.branch) AS is_certain,
               awa.path_of_call(s.key) <> '' OR awa.call_of(s.key) IN (
                   SELECT e.call FROM awa.events_at_cut(p_cut) e WHERE NOT e.is_expiry) AS has_group
          FROM awa.workflow_steps s
         WHERE s.workflow_id = p_cut.workflow_id AND awa.is_step(s.type, s.function)
           AND s.type NOT IN ('signal', 'timeout')  -- these conclude a receive
    )
    SELECT s.id, s.is_certain IS TRUE FROM steps s
     WHERE awa.call_of(s.key) <> awa.call_of(p_cut.key)
       AND coalesce(s.is_certain,
                    s.has_group AND (SELECT c.has_group FROM steps c WHERE c.id = p_cut.id)
                    AND (awa.path_of_call(s.key) <> awa.path_of_call(p_cut.key)
                         OR awa.path_of_call(s.key) = ''));
END;

-- Returns the notes of an inherited step without its follow-ups, which the original has enqueued.
-- Of two equal keys the last counts. PostgreSQL couldn't parse notes with a NUL character.
CREATE OR REPLACE FUNCTION awa.inherited_notes(p_notes text) RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN strpos(p_notes, '"followers":[') > 0
                THEN left(p_notes, -1) || ',"followers":null}' ELSE p_notes END;
