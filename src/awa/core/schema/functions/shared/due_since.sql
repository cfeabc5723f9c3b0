-- Returns the time at which an available job began to wait. A move changes its ready_at, but
-- doesn't restart the wait. A run_at before its creation counts as due at once.
CREATE OR REPLACE FUNCTION awa.due_since(p_created_at timestamptz, p_run_at timestamptz,
                                         p_ready_at timestamptz) RETURNS timestamptz
LANGUAGE sql IMMUTABLE RETURN least(p_ready_at, greatest(p_created_at, p_run_at));

-- A child beyond the limit of its gather waits for its *turn*: see workflows/sql/windows.sql. In
-- awa.deferred_jobs, its run_at is only a sort key, which keeps it behind all jobs that the leader
-- may promote. Everything that shows, compares or copies such a row uses the functions below.

-- Returns the difference between such a sort key and the child's due time. Hours ignore time zones.
CREATE OR REPLACE FUNCTION awa.window_delay() RETURNS interval
LANGUAGE sql IMMUTABLE PARALLEL SAFE
    RETURN 7000 * 365 * interval '24 hours';

-- Returns the sort key of a child that waits for its turn, and is due at this time (null: now).
CREATE OR REPLACE FUNCTION awa.behind_window(p_due_at timestamptz) RETURNS timestamptz
LANGUAGE sql STABLE
    RETURN least(greatest(p_due_at, now()), '2999-01-01Z') + awa.window_delay();

-- Returns whether a time can be a result of awa.behind_window.
CREATE OR REPLACE FUNCTION awa.is_behind_window(p_run_at timestamptz) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
    RETURN p_run_at >= '9000-01-01Z' AND p_run_at < '9995-01-01Z';

-- Returns whether a deferred job waits for its turn.
CREATE OR REPLACE FUNCTION awa.awaits_turn(p_parent_step bigint, p_run_at timestamptz)
RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
    RETURN p_parent_step IS NOT NULL AND awa.is_behind_window(p_run_at);

-- Returns the time at which a job is due, apart from any wait for its turn.
CREATE OR REPLACE FUNCTION awa.due_time(p_parent_step bigint, p_run_at timestamptz)
RETURNS timestamptz
LANGUAGE sql STABLE PARALLEL SAFE
    RETURN CASE WHEN awa.awaits_turn(p_parent_step, p_run_at)
                THEN p_run_at - awa.window_delay() ELSE p_run_at END;

-- Returns the metadata of a deferred job, in which _awa_turn says whether it waits for its turn.
CREATE OR REPLACE FUNCTION awa.shown_metadata(p_parent_step bigint, p_run_at timestamptz,
                                              p_metadata jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE PARALLEL SAFE
    RETURN CASE WHEN awa.awaits_turn(p_parent_step, p_run_at)
                THEN p_metadata || '{"_awa_turn": "awaited"}' ELSE p_metadata END;
