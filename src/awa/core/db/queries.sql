-- name: carry_over
-- Copies everything from the renamed schema into the new one. Available jobs keep their lane and
-- position. Completed jobs become rows of awa.finished_jobs.
-- bound: reads every table once
DO $$
DECLARE
    t record;
BEGIN
    DELETE FROM awa.result_slots;
    -- These triggers would treat the copies as new statistics, rules and operations.
    ALTER TABLE awa.activity DISABLE TRIGGER USER;
    ALTER TABLE awa.rules DISABLE TRIGGER USER;
    ALTER TABLE awa.batch_operations DISABLE TRIGGER begin_hold;
    FOR t IN
        SELECT n.relname AS name,
               string_agg(quote_ident(a.attname), ', ' ORDER BY a.attnum) AS columns,
               -- The types of the two schemas differ, but have the same text form.
               string_agg(CASE WHEN y.typnamespace = 'awa'::regnamespace
                               THEN format('%I::text::awa.%I', a.attname, y.typname)
                                   ELSE quote_ident(a.attname) END,
                          ', ' ORDER BY a.attnum) AS values
          FROM pg_class n
          JOIN pg_class o ON o.relname = n.relname
           AND o.relnamespace = 'awa_canonical'::regnamespace AND o.relkind = 'r'
          JOIN pg_attribute a ON a.attrelid = n.oid AND a.attnum > 0 AND NOT a.attisdropped
           AND a.attgenerated = ''
          JOIN pg_attribute b ON b.attrelid = o.oid AND b.attname = a.attname AND NOT b.attisdropped
          JOIN pg_type y ON y.oid = a.atttypid
         WHERE n.relnamespace = 'awa'::regnamespace AND n.relkind = 'r'
           AND n.relname NOT IN ('ring', 'schema_migrations', 'schema_objects', 'activity_state',
                                 'plan_secret', 'rule_sweep', 'events')
         GROUP BY n.oid, n.relname
         -- Tables that others refer to come first, and shards are set before there are jobs.
         ORDER BY EXISTS (SELECT FROM pg_constraint c WHERE c.conrelid = n.oid AND c.contype = 'f'),
                  n.relname <> 'queue_meta'
    LOOP
        EXECUTE format('INSERT INTO awa.%1$I (%2$s) OVERRIDING SYSTEM VALUE '
                       'SELECT %3$s FROM awa_canonical.%1$I',
                       t.name, t.columns, t.values);
    END LOOP;
    -- The copies above have added events to the timeline.
    DELETE FROM awa.events;
    INSERT INTO awa.events OVERRIDING SYSTEM VALUE SELECT * FROM awa_canonical.events;
    ALTER TABLE awa.activity ENABLE TRIGGER USER;
    ALTER TABLE awa.rules ENABLE TRIGGER USER;
    ALTER TABLE awa.batch_operations ENABLE TRIGGER begin_hold;
    FOR t IN
        SELECT n.oid::regclass AS new, o.oid::regclass AS old
          FROM pg_class n JOIN pg_class o ON o.relname = n.relname
           AND o.relnamespace = 'awa_canonical'::regnamespace
         WHERE n.relnamespace = 'awa'::regnamespace AND n.relkind = 'S'
    LOOP
        EXECUTE format('SELECT setval(%L, s.last_value, s.is_called) FROM %s s', t.new, t.old);
    END LOOP;
END $$;
INSERT INTO awa.ready_entries
       (lane_seq, job_id, txid, ready_at, created_at, run_at, lane_id, slot, attempt, max_attempts,
        route_shard, kind, args, tags,
        metadata, errors, kept_columns)
SELECT r.lane_seq, r.job_id, pg_current_xact_id(), r.ready_at, r.created_at, r.run_at, r.lane_id,
       g.current_slot, r.attempt,
       r.max_attempts, r.route_shard, r.kind, r.args, r.tags, r.metadata, r.errors, r.kept_columns
  FROM awa_canonical.ready_entries r CROSS JOIN awa.ring g
 WHERE r.claim_id IS NULL;
INSERT INTO awa.finished_jobs
       (job_id, created_at, run_at, attempted_at, finalized_at, priority, attempt, max_attempts,
        route_shard, state, queue, kind, args,
        tags, metadata, errors, kept_columns, runtime_id)
SELECT r.job_id, r.created_at, r.run_at, r.attempted_at, r.closed_at, l.priority, r.attempt + 1,
       r.max_attempts, r.route_shard,
       'completed', l.queue, r.kind, r.args, r.tags, r.metadata, r.errors, r.kept_columns,
       r.runtime_id
  FROM awa_canonical.ready_entries r JOIN awa_canonical.lanes l ON l.lane_id = r.lane_id
 WHERE r.closed_at IS NOT NULL


-- name: counts
-- Returns the number of jobs by state, queue and kind.
-- bound: all jobs stored
SELECT j.state, j.queue, j.kind, count(*) AS jobs, coalesce(sum(j.attempt), 0)::bigint AS attempts
  FROM awa.jobs j GROUP BY 1, 2, 3 ORDER BY 1, 2, 3


-- name: dependents
-- Returns objects of other schemas, such as views, that would be dropped together with Awa's.
SELECT DISTINCT pg_describe_object(d.classid, d.objid, d.objsubid) AS name
  FROM pg_depend d, pg_identify_object(d.refclassid, d.refobjid, 0) used,
       pg_identify_object_as_address(d.classid, d.objid, 0) own
 WHERE d.deptype = 'n' AND d.refobjid >= 16384 AND used.schema = 'awa'
   AND split_part(own.object_names[1], '.', 1) <> 'awa'
 ORDER BY 1 LIMIT 10


-- name: drop_aside
-- Drops the renamed schema.
DROP SCHEMA awa_canonical CASCADE


-- name: grant_again
-- Repeats the calls of awa.grant_role in the new schema. A role that was locked out stays out.
SELECT awa.grant_role(g.name, g.purpose) FROM awa_canonical.granted_roles g
 WHERE EXISTS (SELECT FROM pg_namespace n, aclexplode(n.nspacl) a
                WHERE n.nspname = 'awa_canonical' AND a.grantee <> n.nspowner
                  AND a.grantee = to_regrole(quote_ident(g.name)))


-- name: in_the_way
-- Returns the numbers of live runtimes, running jobs and active bulk operations, which prevent a
-- conversion.
-- index: ready_entries_running; the partial index of active operations
-- params: stale_s (time without heartbeats after which a runtime counts as dead)
SELECT (SELECT count(*) FROM awa.runtimes r
         WHERE r.state = 'alive'
           AND r.heartbeat_at > clock_timestamp() - make_interval(secs => %(stale_s)s)) AS runtimes,
       (SELECT count(*) FROM awa.ready_entries r WHERE r.claim_id IS NOT NULL
           AND r.closed_at IS NULL) AS running,
       (SELECT count(*) FROM awa.batch_operations o
         WHERE o.state NOT IN ('completed', 'failed', 'cancelled')) AS operations


-- name: lock
-- Locks all jobs until the conversion is committed.
-- bound: waits up to 10 seconds for transactions that use them
SET LOCAL lock_timeout = '10s';
SET LOCAL search_path = pg_catalog, pg_temp;
LOCK TABLE awa.ready_entries, awa.deferred_jobs, awa.finished_jobs,
awa.runtimes IN ACCESS EXCLUSIVE MODE


-- name: set_aside
-- Renames the schema, so that a new one can be created.
ALTER SCHEMA awa RENAME TO awa_canonical


-- name: applied
-- Returns the applied migrations. The name `definitions` means all functions and views together.
-- Format 1 lacks the last two columns.
SELECT m.name, m.checksum, m.applied_at, coalesce((to_jsonb(m) ->> 'version')::int, 0) AS version,
       coalesce((to_jsonb(m) ->> 'oldest_program')::int, 0) AS oldest_program
  FROM awa.schema_migrations m ORDER BY m.name


-- name: define_freely
-- Allows creating functions in any order in this transaction. Their bodies are checked when they
-- are called. Each DROP … IF EXISTS would report what a new schema never had.
SET LOCAL check_function_bodies = off;
SET LOCAL client_min_messages = warning


-- name: migration_rights
-- Returns who owns Awa's tables, and how the current role can read the applied migrations. It needs
-- no right in the schema, and returns no row before the first migration.
SELECT current_user AS role, pg_catalog.pg_get_userbyid(c.relowner) AS owner,
       pg_catalog.pg_has_role(c.relowner, 'USAGE') AS is_owner,
       pg_catalog.has_schema_privilege(n.oid, 'USAGE') AS may_use_schema,
       pg_catalog.has_table_privilege(c.oid, 'SELECT') AS may_read_table,
       pg_catalog.has_function_privilege(p.oid, 'EXECUTE') AS may_call_function
  FROM pg_catalog.pg_namespace n
  JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = 'schema_migrations'
  LEFT JOIN pg_catalog.pg_proc p ON p.pronamespace = n.oid AND p.proname = 'applied_migrations'
 WHERE n.nspname = 'awa'


-- name: migrations_table
-- Prepares the transaction of a migration, and creates the schema and the table of applied
-- migrations, if they don't exist. Holds a lock, so that only one program migrates at a time.
-- bound: waits for another migration of this database to end
-- The role's time limits are meant for queries, and other table access methods may lack row locks.
SET LOCAL statement_timeout = 0;
SET LOCAL lock_timeout = 0;
SET LOCAL idle_in_transaction_session_timeout = 0;
SET LOCAL default_table_access_method = heap;
-- Views, defaults and standard function bodies must bind to built-in functions and operators only.
SET LOCAL search_path = pg_catalog, pg_temp;
-- Citus would repeat each statement on its other nodes. Each node has a schema of its own instead.
-- Servers without Citus ignore these settings.
SET LOCAL citus.enable_ddl_propagation = off;
SET LOCAL citus.use_citus_managed_tables = off;
SELECT set_config(s.name, '0', true) FROM pg_settings s WHERE s.name = 'transaction_timeout';
-- The lock comes first, because even CREATE SCHEMA IF NOT EXISTS can fail in two transactions at
-- once. 4711 is awa.migration_lock(), which may not exist yet.
SELECT pg_advisory_xact_lock(4711, 0);
-- IF NOT EXISTS alone would need the right to create schemas, also if this one was prepared.
DO $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'awa') THEN
        CREATE SCHEMA IF NOT EXISTS awa;
    ELSIF NOT has_schema_privilege('awa', 'CREATE') AND NOT EXISTS (
              SELECT FROM pg_class WHERE relnamespace = 'awa'::regnamespace) THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied for schema awa';
    END IF;
EXCEPTION WHEN insufficient_privilege THEN
    RAISE insufficient_privilege USING MESSAGE = SQLERRM, HINT = format(
        'migrate as the role that should own the schema. If that is %1$I, '
        'ask an administrator to run: %2$s %1$I',
        current_user,
        CASE WHEN to_regnamespace('awa') IS NULL
             THEN 'CREATE SCHEMA awa AUTHORIZATION' ELSE 'ALTER SCHEMA awa OWNER TO' END);
END $$;
-- Here too, IF NOT EXISTS alone would need a right that only the owner has.
DO $$
BEGIN
    IF EXISTS (SELECT FROM pg_tables WHERE schemaname = 'awa' AND tablename = 'schema_migrations')
    THEN
        RETURN;
    END IF;
    CREATE TABLE IF NOT EXISTS awa.schema_migrations (
        name           text PRIMARY KEY,
        checksum       text NOT NULL,
        applied_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
        -- The schema version of the program that applied it, and of the oldest program that can
        -- work with the schema since then.
        version        int NOT NULL DEFAULT 0,
        oldest_program int NOT NULL DEFAULT 0
    );
END $$;


-- name: note_objects
-- Records the objects of the migrated schema, for the check in `awa doctor`.
WITH present AS MATERIALIZED (
    SELECT * FROM awa.present_objects()
), deleted AS (
    DELETE FROM awa.schema_objects o
     WHERE (o.kind, o.name) NOT IN (SELECT p.kind, p.name FROM present p)
)
INSERT INTO awa.schema_objects (kind, name, digest, server) SELECT * FROM present
ON CONFLICT (kind, name) DO UPDATE SET digest = excluded.digest, server = excluded.server


-- name: record
-- Records that a migration was applied, or all functions and views (`definitions`).
-- params: name, checksum, version, oldest_program
INSERT INTO awa.schema_migrations (name, checksum, version, oldest_program)
VALUES (%(name)s, %(checksum)s, %(version)s, %(oldest_program)s)
ON CONFLICT (name) DO UPDATE
   SET checksum = excluded.checksum, applied_at = clock_timestamp(), version = excluded.version,
       oldest_program = excluded.oldest_program


-- name: schema_exists
-- Returns whether Awa's schema exists.
-- Other programs have a table of this name too.
SELECT count(*) = 3 AS found FROM pg_catalog.pg_attribute
 WHERE attrelid = to_regclass('awa.schema_migrations')
   AND attname IN ('name', 'checksum', 'applied_at')


-- name: assume_role
-- Acts as another role for the rest of the session.
-- params: role
SELECT pg_catalog.set_config('role', %(role)s, false)


-- name: server_pid
-- Returns the id of the server process. Behind a pooler, the driver knows another one.
SELECT pg_catalog.pg_backend_pid()


-- name: begin_session
-- Sets what the client relies on, and returns the default isolation level and the session's start.
-- params: pid (the server process, as the driver knows it)
-- Behind a pooler, the driver knows another process id. PgBouncer restores the first three settings
-- for each client. It doesn't restore the others, so they would reach other programs. A database
-- with the encoding SQL_ASCII stores any bytes, and refuses to send some of them as UTF8.
-- Compiling plans (jit) takes longer than running them. commits.py needs the server's warnings.
SELECT set_config('client_encoding', CASE current_setting('server_encoding')
                      WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END, false),
       set_config('DateStyle', 'ISO', false),
       set_config('standard_conforming_strings', 'on', false),
       CASE WHEN pg_backend_pid() = %(pid)s
            THEN set_config('default_transaction_isolation', 'read committed', false)
            ELSE current_setting('default_transaction_isolation') END AS isolation,
       CASE WHEN pg_backend_pid() = %(pid)s
            THEN set_config('IntervalStyle', 'postgres', false) || set_config('jit', 'off', false)
                 || set_config('idle_session_timeout', '0', false) END AS own,
       CASE WHEN pg_backend_pid() = %(pid)s AND current_setting('client_min_messages') = 'error'
            THEN set_config('client_min_messages', 'warning', false) END AS messages,
       (SELECT extract(epoch FROM a.backend_start)::float8
          FROM pg_stat_get_activity(pg_backend_pid()) a WHERE a.pid = %(pid)s) AS start_s


-- name: suspend_jit
-- Keeps the server from compiling plans until restore_jit, or the end of the transaction.
SELECT pg_catalog.set_config('awa.jit', pg_catalog.current_setting('jit'), true),
       pg_catalog.set_config('jit', 'off', true)


-- name: restore_jit
-- Restores the setting that suspend_jit has changed.
SELECT pg_catalog.set_config('jit', pg_catalog.current_setting('awa.jit'), true)


-- name: disable_jit
-- As suspend_jit, in a transaction of Awa's own. Unlike a query, it may precede BEGIN.
SET LOCAL jit = off


-- name: is_working
-- Returns whether the server may be running a session's statement, or has only just finished it.
-- params: pid, start_s (as in begin_session), age_s (the statement is older than this)
-- Behind a pooler, start_s is null, and any sufficiently old statement of the role may be the one.
SELECT EXISTS (
    SELECT FROM pg_stat_activity a, make_interval(secs => %(age_s)s) age
     WHERE a.datname = current_database() AND a.usename = session_user
       AND a.pid <> pg_backend_pid() AND a.backend_type IS DISTINCT FROM 'walsender'
       AND CASE WHEN %(start_s)s::float8 IS NULL
                THEN coalesce(least(a.xact_start, a.query_start) < now() - age,
                              a.state IS DISTINCT FROM 'idle')  -- activity isn't visible
                ELSE a.pid = %(pid)s AND extract(epoch FROM a.backend_start)::float8 = %(start_s)s
           END
       AND (a.wait_event_type IS DISTINCT FROM 'Client' OR a.state_change > now() - age))


-- name: end_session
-- Ends the session of a lost connection, so that it keeps no locks and runs no delayed statement.
-- params: pid, start_s (as in begin_session)
SELECT pg_terminate_backend(a.pid) FROM pg_stat_activity a
 WHERE a.pid = %(pid)s AND extract(epoch FROM a.backend_start)::float8 = %(start_s)s


-- name: pin_search_path
-- Keeps the statements of this session from calling other roles' functions, unless a pooler shares
-- the session with other programs.
-- params: pid (as in begin_session)
SELECT set_config('search_path', 'pg_catalog, pg_temp', false) WHERE pg_backend_pid() = %(pid)s::int


-- name: bounds
-- Sets a time limit and planner settings for the queries of this transaction, and returns the old
-- limits.
-- params: statement_ms
-- The partitions of the ring are truncated and refilled all day, so the planner's statistics about
-- them are outdated. With these settings, it doesn't read and sort a whole table for a page, or
-- compile plans (JIT), because of wrong estimates. The memory is enough to sort 100,000 ids.
SELECT current_setting('statement_timeout') AS statement_timeout,
       current_setting('work_mem') AS work_mem, current_setting('search_path') AS search_path,
       set_config('search_path', 'pg_catalog, pg_temp', true) AS pinned,
       set_config('statement_timeout', %(statement_ms)s::text, true) AS bounded,
       set_config('work_mem', '32MB', true) AS roomy,
       set_config('jit', 'off', true) AS jit, set_config('enable_seqscan', 'off', true) AS seqscan,
       set_config('enable_bitmapscan', 'off', true) AS bitmapscan,
       -- Ends the query of a client that was killed. Servers on Windows refuse the setting.
       CASE WHEN version() ~ 'linux|darwin|bsd'
            THEN set_config('client_connection_check_interval', '1s', true) END AS watched


-- name: now
-- Returns the database's time.
SELECT clock_timestamp() AS now


-- name: pause
-- Waits on the server.
-- params: seconds
SELECT 1 FROM pg_catalog.pg_sleep(%(seconds)s::float8)


-- name: omit_large
-- Makes this transaction read jobs without their large arguments, and with a safe search_path.
-- params: factor (of the limits; null: no limits)
SELECT set_config('awa.omit_large', %(factor)s::int::text, true),
       set_config('search_path', 'pg_catalog, pg_temp', true) AS pinned,
       -- As in db/bounds.
       CASE WHEN version() ~ 'linux|darwin|bsd'
            THEN set_config('client_connection_check_interval', '1s', true) END AS watched


-- name: one_snapshot
-- Makes all statements of this transaction see the same jobs. It must be the first statement.
SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY


-- name: unbound
-- Restores the settings that `bounds` has changed.
-- params: statement_timeout, work_mem, search_path
SELECT set_config('statement_timeout', %(statement_timeout)s, true) AS restored,
       set_config('work_mem', %(work_mem)s, true) AS room,
       set_config('search_path', %(search_path)s, true) AS unpinned,
       set_config('enable_seqscan', 'on', true) AS seqscan
