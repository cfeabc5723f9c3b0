-- Functions that choose the part of a journal that a rerun from a step keeps. The cut is the first
-- entry of that step. See docs/internals/workflows.md#journal-and-replay for the entries and their
-- rounds.
--
-- The patterns in this file take the keys of entries apart:
--
--   pack#2         the second call of `pack`
--   ship#1/pack#2  such a call in the branch ship#1
--   pack#2!        a note about that call; a number may follow
--   #3!            the third round, whose value lists events in their order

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
    RETURN (SELECT min(part.no) % 2 = 0  -- the first difference is an index, and not a group
              FROM unnest(string_to_array(p_branch, '/'), string_to_array(p_other, '/'))
                   WITH ORDINALITY part(own, other, no)
             WHERE part.own <> part.other) IS TRUE;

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
    SELECT logged.round, logged.no, logged.event, logged.call, logged.is_expiry,
           logged.is_next AND logged.is_unclear
               AND NOT bool_or(logged.is_next AND logged.is_later) OVER so_far,
           logged.round < p_cut.id OR logged.is_next
               AND NOT bool_or(logged.is_next AND (logged.is_later OR logged.is_unclear))
               OVER so_far
      FROM (SELECT rounds.id AS round, listed.no, listed.event, parsed.call, expiry.is_expiry,
                   rounds.is_next,
                   expiry.is_expiry AND rounds.recorded_at <> p_cut.recorded_at AS is_unclear,
                   rounds.is_next AND ((SELECT min(step.id) FROM awa.workflow_steps step
                                         WHERE step.workflow_id = p_cut.workflow_id
                                           AND step.key IN (parsed.call, parsed.call || '!',
                                                            parsed.call || '!1'))
                                       >= p_cut.id) IS TRUE AS is_later
              FROM (SELECT step.id, step.recorded_at, step.value,
                           (step.id = min(step.id) FILTER (WHERE step.id > p_cut.id) OVER ())
                               IS TRUE AS is_next
                      FROM awa.workflow_steps step
                     WHERE step.workflow_id = p_cut.workflow_id AND step.key ~ '^#[0-9]+!$') rounds
             CROSS JOIN json_array_elements_text(rounds.value) WITH ORDINALITY listed(event, no)
             CROSS JOIN LATERAL (SELECT listed.event ~ '~timeout[0-9]+$') expiry(is_expiry)
             CROSS JOIN regexp_replace(listed.event, CASE WHEN expiry.is_expiry
                  THEN '^(.*/)?>|~timeout[0-9]+$' ELSE '^=|!$' END, '', 'g') parsed(call)) logged
    WINDOW so_far AS (ORDER BY logged.round, logged.no);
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
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    WITH events AS MATERIALIZED (
        SELECT * FROM awa.events_at_cut(p_cut)
    ), entries AS MATERIALIZED (
        SELECT entry.*, awa.call_of(entry.key) AS call, entry.key ~ '^#[0-9]+!$' AS is_round
          FROM awa.workflow_steps entry
         WHERE entry.workflow_id = p_cut.workflow_id
           AND awa.is_heritable(entry.type, entry.function, entry.wake_at)
    ), later AS MATERIALIZED (
        SELECT min(entry.id) FILTER (WHERE entry.is_round) AS round,
               bool_or(entry.function = 'awa.first' AND entry.type = 'step') IS TRUE
               OR EXISTS (SELECT FROM events WHERE events.is_expiry AND NOT events.precedes)
               OR (SELECT finished.state = 'failed' FROM awa.finished_jobs finished
                    WHERE finished.job_id = p_cut.workflow_id) AS has_race
          FROM entries entry WHERE entry.id > p_cut.id
    ), calls AS (
        SELECT entry.call, min(entry.id) AS id, array_agg(entry.id) AS ids,
               bool_or(entry.function = 'awa.on_cancel') IS TRUE AS is_on_cancel,
               -- The events of a call decide. Without any, it has ended unless it began together
               -- with the cut, or may belong to a later race.
               min(entry.id) < p_cut.id AND coalesce(min(by_call.precedes::int) = 1, (
                   bool_or(entry.type = 'children' AND entry.recorded_at = p_cut.recorded_at)
                   OR bool_or(entry.function = 'awa.first' AND entry.id > p_cut.id)
                   OR (SELECT later.has_race FROM later) AND bool_and(entry.type = 'receive'
                       OR entry.type = 'sleep' AND entry.wake_at > p_cut.recorded_at)) IS NOT TRUE)
                   AS has_ended
          FROM entries entry
          LEFT JOIN (SELECT events.call COLLATE "C", bool_or(events.precedes) AS precedes
                       FROM events
                      GROUP BY 1) by_call ON by_call.call = entry.call
         WHERE NOT entry.is_round GROUP BY entry.call
    ), judged AS (  -- the on_cancel of a kept step in another branch may be recorded after the cut
        SELECT calls.ids,
               calls.has_ended OR calls.is_on_cancel AND NOT starts_with(p_cut.key, prefix.path)
                   AND bool_and(calls.has_ended) FILTER (WHERE NOT calls.is_on_cancel)
                       OVER (PARTITION BY prefix.path ORDER BY calls.id) AS is_kept
          FROM calls, awa.path_of_call(calls.call) prefix(path)
    )
    SELECT EXISTS (SELECT FROM events WHERE events.is_unclear),
           ARRAY(SELECT unnest(judged.ids) FROM judged WHERE judged.is_kept
                 UNION ALL
                 SELECT entry.id FROM entries entry
                  WHERE entry.is_round AND entry.id <= coalesce(later.round, entry.id)),
           later.round,
           to_json(ARRAY(SELECT events.event FROM events
                          WHERE events.round = later.round AND events.precedes
                          ORDER BY events.no))
      INTO is_unclear, kept, last_round, last_events FROM later;
END $$;

-- Returns whether a workflow went on after a failed child or step, a timeout, or any other
-- exception. An expiry that has failed its attempt has an entry which takes it back.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries and events of the workflow
CREATE OR REPLACE FUNCTION awa.has_caught_failure(p_workflow bigint) RETURNS boolean
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    RETURN (
        SELECT bool_or(step.compensates
                       OR step.type = 'children' AND handled.id IS NOT NULL
                          AND handled.function IS NULL
                       OR step.type = 'failed_step' AND step.wake_at IS NULL AND handled.id IS NULL
                       OR step.type = 'timeout' AND step.value IS NULL)
               OR sum(round.expiries) > count(*) FILTER (WHERE step.key ~ '~timeout[0-9]+![0-9]+$')
          FROM awa.workflow_steps step
          LEFT JOIN LATERAL (SELECT note.id, note.function FROM awa.workflow_steps note
                              WHERE note.workflow_id = p_workflow AND note.key = step.key || '!'
                             OFFSET 0) handled ON true
         CROSS JOIN LATERAL (
               SELECT count(*)
                 FROM json_array_elements_text(CASE WHEN step.key ~ '^#[0-9]+!$'
                                                    THEN step.value END) event
                WHERE event ~ '~timeout[0-9]+$') round(expiries)
         WHERE step.workflow_id = p_workflow) IS TRUE;
END $$;

-- Returns why a failed workflow can't be rerun from a step, or null. A failure cancels no children,
-- so descendants at any depth may still be open.
-- index: workflow_inbox (workflow_id, step_id); the indexes of awa.descendants and
--        awa.failed_children
-- bound: the journals and failed children of the workflow and its descendants
CREATE OR REPLACE FUNCTION awa.refusal_of_failed(p_workflow bigint) RETURNS text
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    family constant int8multirange
        := awa.descendants(p_workflow) + int8multirange(int8range(p_workflow, p_workflow + 1));
BEGIN
    IF awa.has_caught_failure(p_workflow) THEN RETURN 'failure_caught'; END IF;
    PERFORM FROM unnest(family) span(ids) CROSS JOIN LATERAL (
            SELECT inbox.step_id, sum(inbox.delta) AS not_completed FROM awa.workflow_inbox inbox
             WHERE inbox.workflow_id >= lower(span.ids) AND inbox.workflow_id < upper(span.ids)
             GROUP BY inbox.step_id) step
      WHERE step.not_completed > (SELECT count(*) FROM awa.failed_children(step.step_id, now()))
      LIMIT 1;
    RETURN CASE WHEN FOUND THEN 'children_open' END;
END $$;

-- Returns the given entries of a failed workflow without the calls of children that have failed or
-- were cancelled. They have no result that a copy could keep.
-- index: workflow_steps (workflow_id, key), workflow_values (step_id); finished_jobs_failed_children
-- bound: the entries of the workflow
CREATE OR REPLACE FUNCTION awa.without_failed_calls(p_workflow bigint, p_entries bigint[])
RETURNS bigint[]
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    RETURN ARRAY(
        SELECT unnest(p_entries)
        EXCEPT
        SELECT unnest(array_agg(step.id)) FROM awa.workflow_steps step
         WHERE step.workflow_id = p_workflow
         GROUP BY awa.call_of(step.key)
        HAVING NOT bool_or(step.key = awa.call_of(step.key) || '!')  -- the loser of a decided race
           AND bool_or(step.type = 'children' AND (
               EXISTS (SELECT FROM awa.finished_jobs finished
                        WHERE finished.parent_step = step.id AND finished.state <> 'completed'
                       OFFSET 0)
               OR EXISTS (SELECT FROM awa.workflow_values stored
                           WHERE stored.step_id = step.id AND stored.error IS NOT NULL OFFSET 0))));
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
    SELECT CASE WHEN finished.parent_step > 0 THEN 'workflow_child'
                WHEN (chosen.cut).id IS NULL THEN 'step_not_found'
                WHEN EXISTS (SELECT FROM awa.workflow_chores chore
                              WHERE chore.workflow_id = p_workflow
                                AND chore.action IN ('abandon', 'outlast') OFFSET 0)
                    THEN 'children_open'
                WHEN coalesce(branches.is_unclear, journal.has_unordered_branches)
                THEN 'step_overlaps'
                WHEN finished.state = 'failed' THEN awa.refusal_of_failed(p_workflow) END,
           CASE WHEN finished.state = 'failed'
                THEN awa.without_failed_calls(p_workflow, coalesce(branches.kept, journal.earlier))
                ELSE coalesce(branches.kept, journal.earlier, '{}') END,
           branches.last_round, branches.last_events, chosen.cut
      FROM (SELECT (SELECT entry FROM awa.workflow_steps entry
                     WHERE entry.workflow_id = p_workflow AND awa.names_step(p_step, entry.key)
                       AND awa.is_step(entry.type, entry.function)
                     ORDER BY entry.type IN ('receive', 'signal', 'timeout'), entry.id LIMIT 1)
            OFFSET 0) chosen(cut)
      LEFT JOIN LATERAL (SELECT finished.state, finished.parent_step FROM awa.finished_jobs finished
                          WHERE finished.job_id = p_workflow OFFSET 0) finished ON true
     CROSS JOIN LATERAL (
           SELECT array_agg(entry.id) FILTER (
                      WHERE entry.id < (chosen.cut).id
                      AND awa.is_heritable(entry.type, entry.function, entry.wake_at)
                        AND (entry.type <> 'children'
                             OR entry.recorded_at <> (chosen.cut).recorded_at))
                      AS earlier,
                  bool_or(entry.key = '#1!') AS has_rounds,
                  bool_or(entry.function IS NULL AND entry.type IN ('step', 'children')
                          AND strpos(entry.key, '/') > 0) AS has_unordered_branches
             FROM awa.workflow_steps entry WHERE entry.workflow_id = p_workflow) journal
      LEFT JOIN LATERAL (SELECT branches.* FROM awa.cut_branches(chosen.cut) branches
                          WHERE journal.has_rounds AND (chosen.cut).id IS NOT NULL
                         OFFSET 0) branches ON true;
END;

-- Returns whether the failure of an inline step has failed its workflow, and no retry has followed.
-- A copy that inherits it runs the step again, as a retry would.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries of the workflow
CREATE OR REPLACE FUNCTION awa.awaits_retry(p_workflow bigint, p_key text) RETURNS boolean
LANGUAGE sql STABLE
    RETURN (SELECT bool_or(step.key = awa.call_of(p_key) || '!')
                   AND NOT bool_or(starts_with(step.key, awa.call_of(p_key) || '/'))
              FROM awa.workflow_steps step WHERE step.workflow_id = p_workflow);

-- Returns the steps that ran concurrently with a cut, whichever ended first.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries and events of the workflow
-- Older releases recorded no branch. Their keys and events only show that a call was in some group,
-- so such a step isn't certain.
CREATE OR REPLACE FUNCTION awa.steps_beside(p_cut awa.workflow_steps)
RETURNS TABLE (id bigint, is_certain boolean)
LANGUAGE sql STABLE BEGIN ATOMIC
    WITH steps AS (
        SELECT step.id, step.key, step.branch,
               step.type = 'children' AND p_cut.type = 'children'
               AND step.recorded_at = p_cut.recorded_at
                   OR awa.are_concurrent(step.branch, p_cut.branch) AS is_certain,
               awa.path_of_call(step.key) <> '' OR awa.call_of(step.key) IN (
                   SELECT logged.call FROM awa.events_at_cut(p_cut) logged
                    WHERE NOT logged.is_expiry) AS has_group
          FROM awa.workflow_steps step
         WHERE step.workflow_id = p_cut.workflow_id AND awa.is_step(step.type, step.function)
           AND step.type NOT IN ('signal', 'timeout')  -- these conclude a receive
    )
    SELECT steps.id, steps.is_certain IS TRUE FROM steps
     WHERE awa.call_of(steps.key) <> awa.call_of(p_cut.key)
       AND coalesce(steps.is_certain,
                    steps.has_group
                    AND (SELECT at_cut.has_group FROM steps at_cut WHERE at_cut.id = p_cut.id)
                    AND (awa.path_of_call(steps.key) <> awa.path_of_call(p_cut.key)
                         OR awa.path_of_call(steps.key) = ''));
END;

-- Returns the notes of an inherited step without its follow-ups, which the original has enqueued.
-- Of two equal keys the last counts. PostgreSQL couldn't parse notes with a NUL character.
CREATE OR REPLACE FUNCTION awa.inherited_notes(p_notes text) RETURNS text
LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN strpos(p_notes, '"followers":[') > 0
                THEN left(p_notes, -1) || ',"followers":null}' ELSE p_notes END;
