-- How a worker writes to journals. It locks its claims, checks that it still owns the attempts, and
-- inserts the entries and their children in one transaction. So a replay finds both or neither.

-- Adds entries to the journals of running workflows, together with their children. Returns the
-- numbers of the attempts that the caller no longer owned, whose entries aren't added.
-- moves: nothing -> available | scheduled
-- index: the indexes of awa.own_positions and awa.add_children; workflow_steps (workflow_id, key)
-- bound: the given rows
-- params: runtime; arrays with the job, lane, claim_no and lane_seq of each attempt; the entries as
--         objects, in which `attempt` is a subscript of these arrays, and their values; then the
--         children as for awa.add_children, with the number of their entry instead of its id
-- A call can be repeated. An entry that comes with its `id` and `children` must be new.
-- An entry with `has_writes` commits together with its step's writes. If it exists already, its
-- attempt is returned too, so that the caller rolls the repeated writes back.
-- It ignores the lock_timeout of the role, because the worker itself often has the lock of the claim.
CREATE OR REPLACE FUNCTION awa.record_steps(
    p_runtime uuid, p_ids bigint[], p_lanes int[], p_claim_nos bigint[], p_seqs bigint[],
    p_entries jsonb, p_values json[],
    p_entry_nos int[], p_args json[], p_options jsonb, p_option_nos int[]) RETURNS int[]
LANGUAGE plpgsql VOLATILE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET lock_timeout = 0 AS $$
DECLARE
    is_marked constant boolean := awa.mark_transaction(p_runtime);
    now_ constant timestamptz := clock_timestamp();  -- the same for all: see awa.cut_journal
    lost int[];
    step_ids bigint[];  -- 0 for entries that aren't added
    added jsonb;
BEGIN
    PERFORM awa.require_read_committed();
    -- The commit of a step's transaction must not wait for its checks while it holds the claim.
    SET CONSTRAINTS ALL IMMEDIATE;
    PERFORM awa.lock_claims(p_lanes, p_claim_nos, p_seqs);
    PERFORM awa.pause_point('record.after_locks');
    -- A new statement, so that it sees closures committed before the locks were granted.
    lost := ARRAY(
        SELECT given.no
          FROM unnest(p_claim_nos, p_seqs) WITH ORDINALITY given(claim_no, lane_seq, no)
          LEFT JOIN awa.own_positions(p_runtime, p_lanes, p_claim_nos, p_seqs) owned
            ON owned.claim_no = given.claim_no AND owned.own @> given.lane_seq
         WHERE owned.own IS NULL);
    -- A step's writes commit only with a new entry, even if two executions appear to own the
    -- attempt, because a crash of the server has lost a claim and its number was used again.
    IF p_entries @> '[{"has_writes": true}]' THEN
        lost := lost || ARRAY(
            SELECT entry.attempt FROM jsonb_to_recordset(p_entries) entry(attempt int, key text)
             WHERE (SELECT true FROM awa.workflow_steps step
                     WHERE step.workflow_id = p_ids[entry.attempt] AND step.key = entry.key));
    END IF;
    -- Draw the ids first, because children refer to their step, and the step lists its children.
    step_ids := ARRAY(
        SELECT CASE WHEN entry.attempt = ANY (lost) THEN 0
                    ELSE coalesce(entry.id, (SELECT 0 FROM awa.workflow_steps step
                                              WHERE step.workflow_id = p_ids[entry.attempt]
                                                AND step.key = entry.key),
                                  nextval('awa.workflow_step_ids')) END
          FROM jsonb_to_recordset(p_entries) entry(attempt int, id bigint, key text));
    IF cardinality(p_args) > 0 THEN
        added := awa.add_children(ARRAY(SELECT step_ids[no] FROM unnest(p_entry_nos) no), p_args,
                                  p_options, p_option_nos);
    END IF;
    WITH recorded AS (
        INSERT INTO awa.workflow_steps AS step
               (id, workflow_id, key, type, digest, wake_at, signal_id, child_count, value,
                children, function, classes, compensates, notes, branch, recorded_at)
        SELECT entry.id, p_ids[entry.attempt], entry.key, entry.type, entry.digest,
               to_timestamp(entry.wake_at_s), entry.signal_id, entry.child_count,
               CASE WHEN entry.has_value THEN entry.value END,
               coalesce(entry.children, added ->> entry.id::text)::int8multirange,
               entry.function, entry.classes, entry.compensates, entry.notes, entry.branch, now_
          FROM ROWS FROM (unnest(step_ids), unnest(p_values), jsonb_to_recordset(p_entries) AS (
                   attempt int, key text, type text, digest bigint, wake_at_s float8,
                   signal_id bigint, child_count int, has_value boolean, children text,
                   function text, classes text, compensates boolean, notes text, branch text))
               entry(id, value)
         WHERE entry.id <> 0
        RETURNING step.workflow_id, step.id, step.child_count
    )
    -- Start the count of each step's children. Nothing has ended yet, so the row needs no check.
    INSERT INTO awa.workflow_inbox (workflow_id, step_id, delta, unread)
    SELECT recorded.workflow_id, recorded.id, recorded.child_count, false FROM recorded
     WHERE recorded.child_count > 0;
    IF p_entries @> '[{"type": "handled", "function": "awa.first"}]' THEN
        PERFORM awa.abandon_losers(step_ids);
    END IF;
    IF p_entries @? '$[*].window_key' THEN PERFORM awa.open_windows(step_ids, p_entries); END IF;
    RETURN lost;
END $$;

-- Asks the leader to cancel the losing children of each `awa.first` that these entries decide.
-- index: workflow_steps primary key and (workflow_id, key)
CREATE OR REPLACE FUNCTION awa.abandon_losers(p_step_ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    INSERT INTO awa.workflow_chores (workflow_id, step_id, action, children)
    SELECT step.workflow_id, step.id, 'abandon', step.children
      FROM awa.workflow_steps decision CROSS JOIN LATERAL (
           SELECT step.* FROM awa.workflow_steps step
            WHERE step.workflow_id = decision.workflow_id
              AND step.key = regexp_replace(decision.key, '![0-9]*$', '') OFFSET 0) step
     WHERE decision.id = ANY (p_step_ids) AND decision.type = 'handled'
       AND decision.function = 'awa.first';
END $$;

-- Returns how many earlier attempts of a job count towards max_attempts. A workflow's count resets
-- to zero whenever an attempt records a new call.
-- index: workflow_steps (workflow_id, key)
-- bound: the entries of the workflow
CREATE OR REPLACE FUNCTION awa.counted_attempts(
    p_job_id bigint, p_attempts smallint, p_claimed_at timestamptz) RETURNS smallint
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE WHEN EXISTS (SELECT FROM awa.workflow_steps step
                              WHERE step.workflow_id = p_job_id AND step.recorded_at >= p_claimed_at
                                AND step.type NOT IN ('handled', 'rejected'))
                THEN 0 ELSE p_attempts END;
END $$;

-- Inserts children, and returns an object with the ids of each step's children as a multirange.
-- moves: nothing -> available | scheduled
-- index: the indexes of awa.insert_jobs
-- bound: the given rows; the caller splits it at 10,000 jobs
-- params: the step (0: skip this child) and the arguments of each child; the distinct options, as
--         for awa.enqueue_many, with `has_window` for windows.sql; the number of each child's
--         options
-- The ids ascend in the given order, which lets a replay match each result to its call.
CREATE OR REPLACE FUNCTION awa.add_children(
    p_steps bigint[], p_args json[], p_options jsonb, p_option_nos int[]) RETURNS jsonb
LANGUAGE plpgsql VOLATILE SET default_toast_compression = pglz AS $$
DECLARE
    own_txid constant xid8 := pg_current_xact_id();
    options awa.job_options[]
        := ARRAY(SELECT jsonb_populate_recordset(awa.default_options(), p_options));
    ids bigint[];
BEGIN
    PERFORM awa.check_jobs(options);
    IF p_options @> '[{"has_window": true}]' THEN
        options := ARRAY(
            SELECT CASE WHEN p_options -> (no - 1) ? 'has_window'
                        THEN jsonb_populate_record(options[no], jsonb_build_object(
                            'run_at', awa.behind_window((options[no]).run_at)))
                        ELSE options[no] END
              FROM generate_subscripts(options, 1) no);
    END IF;
    IF 0 = ANY (p_steps) THEN
        SELECT array_agg(child.step), array_agg(child.args), array_agg(child.no)
          INTO p_steps, p_args, p_option_nos
          FROM unnest(p_steps, p_args, p_option_nos) child(step, args, no) WHERE child.step <> 0;
        IF p_steps IS NULL THEN RETURN NULL; END IF;
    END IF;
    IF pg_column_size(p_args) > 1500 THEN PERFORM awa.prefer_lz4(); END IF;
    ids := ARRAY(SELECT nextval('awa.job_positions') FROM generate_series(1, cardinality(p_args)));
    PERFORM awa.insert_jobs(own_txid, clock_timestamp(), ids, NULL, p_args,
                            ARRAY(SELECT options[no] FROM unnest(p_option_nos) no), p_steps);
    RETURN (SELECT jsonb_object_agg(by_step.step, by_step.children::text)
              FROM (SELECT child.step, range_agg(int8range(child.id, child.id + 1)) AS children
                      FROM unnest(p_steps, ids) child(step, id) GROUP BY child.step) by_step);
END $$;
