-- name: limit_waits
-- Limits how long this transaction waits for a lock.
SELECT set_config('lock_timeout', %(wait_ms)s::int::text, true)


-- name: choose_locks
-- Chooses the relations for take_locks.
-- params: relations (null: all), views (whether to add all views)
SELECT set_config('awa.locks', ARRAY(
    SELECT c.relname FROM pg_class c
     WHERE c.relnamespace = 'awa'::regnamespace AND c.relname <> 'schema_migrations'
       AND pg_has_role(c.relowner, 'USAGE')
       AND (c.relkind = 'v' AND %(views)s OR c.relkind IN ('r', 'p', 'v')
            AND coalesce(c.relname = ANY (%(relations)s::text[]), NOT c.relispartition))
     ORDER BY c.relkind DESC, c.relname)::text, true)


-- name: stop_vacuums
-- Locks the chosen tables against vacuum. Producers and workers don't wait for this lock, nor behind
-- it, so it can wait for as long as autovacuum needs to give way: deadlock_timeout.
-- bound: that time and a second for each partition; the error names the table
DO $$
DECLARE
    waited_for text;
BEGIN
    PERFORM set_config('lock_timeout', (s.setting::int + 1000)::text, true)
       FROM pg_settings s WHERE s.name = 'deadlock_timeout';
    FOR waited_for IN SELECT c.relname FROM unnest(current_setting('awa.locks')::text[]) n
                        JOIN pg_class c ON c.oid = format('awa.%I', n)::regclass
                       WHERE c.relkind <> 'v' LOOP
        EXECUTE format('LOCK TABLE awa.%I IN SHARE UPDATE EXCLUSIVE MODE', waited_for);
    END LOOP;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    RAISE lock_not_available USING TABLE = waited_for;
END $$


-- name: take_locks
-- Locks all chosen relations or none. It waits only for the first one. If another is in use, its
-- holder may be waiting for one of ours, so all are released, and that one becomes the first.
-- bound: four lock timeouts; the error names the relation as its table
DO $$
DECLARE
    timeout constant text := current_setting('lock_timeout');
    until constant timestamptz := clock_timestamp() + 3 * timeout::interval;
    names text[] := current_setting('awa.locks');
    next record;
BEGIN
    LOOP
        BEGIN
            FOR next IN SELECT c.relname::text AS name, c.relkind, c.relowner::regrole AS owner
                          FROM unnest(names) WITH ORDINALITY n(name, place)
                          JOIN pg_class c ON c.oid = format('awa.%I', n.name)::regclass
                         ORDER BY n.place LOOP
                -- LOCK TABLE would also lock the tables of a view.
                EXECUTE format(CASE next.relkind WHEN 'v' THEN 'ALTER VIEW awa.%I OWNER TO %s'
                               ELSE 'LOCK TABLE awa.%I' END, next.name, next.owner);
                SET LOCAL lock_timeout = '20ms';
            END LOOP;
            PERFORM set_config('lock_timeout', timeout, true);
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF next.name = names[1] OR clock_timestamp() > until THEN
                RAISE lock_not_available USING TABLE = next.name;
            END IF;
            names := next.name || array_remove(names, next.name);
        END;
    END LOOP;
END $$


-- name: lock_holders
-- Returns the other transactions that have locked one of Awa's relations, or a partition of it.
-- params: relation (null: any), among (transactions; null: all)
SELECT DISTINCT l.virtualtransaction AS transaction,
       coalesce('process ' || l.pid || coalesce(' (' || nullif(a.application_name, '') || ')', ''),
                'a prepared transaction') AS session
  FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
  LEFT JOIN pg_stat_activity a ON a.pid = l.pid
 WHERE l.granted AND l.pid IS DISTINCT FROM pg_backend_pid()
   AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
   AND c.relnamespace = to_regnamespace('awa')
   AND coalesce(c.relname ~ ('^' || %(relation)s::text || '(_[0-9]+)?$'), true)
   AND coalesce(l.virtualtransaction = ANY (%(among)s::text[]), true)
   -- Autovacuum has no user, and gives way unless it prevents a wraparound.
   AND (l.pid IS NULL OR a.usesysid IS NOT NULL OR strpos(a.query, 'prevent wraparound') > 0)
 ORDER BY 2


-- name: migration_blockers
-- Returns the sessions for which a migration has been waiting for some time.
-- params: pid, waited_s
-- Behind a pooler, the process id is unknown, so index builds are also found by their text.
SELECT DISTINCT coalesce('process ' || a.pid || ' (' || concat_ws(', ', nullif(
           a.application_name, ''), 'user ' || a.usename, coalesce(a.state, 'state hidden')) || ')',
           'a prepared transaction') AS session
  FROM pg_stat_activity own JOIN pg_locks l ON l.pid = own.pid
 CROSS JOIN unnest(pg_blocking_pids(own.pid)) b(pid)
  LEFT JOIN pg_stat_activity a ON a.pid = b.pid
 WHERE own.datname = current_database()
   AND (own.pid = %(pid)s OR own.query ~ '^CREATE (UNIQUE )?INDEX CONCURRENTLY .*ON awa[.]')
   AND l.waitstart < now() - make_interval(secs => %(waited_s)s)
 ORDER BY 1


-- name: is_being_indexed
-- Returns whether another session builds an index or is about to. Its program may have been killed.
-- Two builds on one table would deadlock, and an index that is being built looks like a failed one.
-- Autovacuum takes the same lock, but has no user.
SELECT EXISTS (SELECT FROM awa.schema_migrations m
                WHERE m.checksum ^@ 'unfinished ' AND m.checksum <> %(token)s
                  AND m.applied_at > clock_timestamp() - make_interval(secs => %(start_s)s))
    OR EXISTS (SELECT FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
                 JOIN pg_stat_activity a ON a.pid = l.pid AND a.datid = l.database
                WHERE l.mode = 'ShareUpdateExclusiveLock' AND c.relnamespace = 'awa'::regnamespace
                  AND a.datname = current_database() AND a.usesysid IS NOT NULL
                  AND a.pid <> pg_backend_pid())


-- name: next_index_step
-- Returns the command that brings an index closer to being valid, or null if it is. A partitioned
-- table gets an empty index, which becomes valid when the indexes of all partitions are attached.
-- params: kind (INDEX or UNIQUE INDEX), name, table, definition (what follows the table)
SELECT CASE
           WHEN own.indisvalid THEN NULL
           WHEN own.indexrelid IS NULL THEN format(
               CASE t.relkind WHEN 'p' THEN 'CREATE %%s %%I ON ONLY %%s %%s'
               ELSE 'CREATE %%s CONCURRENTLY %%I ON %%s %%s' END,
               g.kind, g.name, t.oid::regclass, g.definition)
           WHEN t.relkind <> 'p' THEN 'DROP INDEX ' || own.indexrelid::regclass
           WHEN part.indexrelid IS NULL
               THEN format('CREATE %%s CONCURRENTLY ON %%s %%s', g.kind, leaf.relid, g.definition)
           WHEN part.indisvalid THEN format('ALTER INDEX %%s ATTACH PARTITION %%s',
                                            own.indexrelid::regclass, part.indexrelid::regclass)
           ELSE 'DROP INDEX ' || part.indexrelid::regclass END AS command
  FROM (VALUES (%(kind)s::text, %(name)s::text, %(definition)s::text)) g(kind, name, definition)
  JOIN pg_class t ON t.oid = %(table)s::regclass
  LEFT JOIN pg_index own ON own.indexrelid = to_regclass(format('awa.%%I', g.name))
   AND own.indrelid = t.oid
  LEFT JOIN LATERAL (
      SELECT h.inhrelid::regclass AS relid FROM pg_inherits h
       WHERE h.inhparent = t.oid
         AND NOT EXISTS (SELECT FROM pg_inherits x JOIN pg_index i ON i.indexrelid = x.inhrelid
                          WHERE x.inhparent = own.indexrelid AND i.indrelid = h.inhrelid)
       ORDER BY 1 LIMIT 1) leaf ON true
  LEFT JOIN LATERAL (
      SELECT i.indexrelid, i.indisvalid FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
       WHERE i.indrelid = leaf.relid AND NOT c.relispartition AND i.indisunique = own.indisunique
         AND substring(pg_get_indexdef(i.indexrelid) FROM ' USING .*')
             = substring(pg_get_indexdef(own.indexrelid) FROM ' USING .*')
       ORDER BY i.indisvalid LIMIT 1) part ON true


-- name: lift_limits
-- Prepares the session for a statement that can't run in a transaction, as migrations_table does,
-- and returns the old values. Changes nothing if a pooler shares the session with other programs.
-- params: pid (as in begin_session)
SELECT s.name, s.setting, set_config(s.name, v.value, false) AS lifted
  FROM pg_settings s
  JOIN (VALUES ('statement_timeout', '0'), ('lock_timeout', '0'), ('transaction_timeout', '0'),
               ('search_path', 'pg_catalog, pg_temp'), ('citus.enable_ddl_propagation', 'off'))
       v(name, value) ON v.name = s.name
 WHERE pg_backend_pid() = %(pid)s::int


-- name: restore_limits
-- Restores the settings that lift_limits has changed.
SELECT count(set_config(s.name, s.value, false))
  FROM unnest(%(names)s::text[], %(values)s::text[]) s(name, value)


-- name: forget
-- Removes the record of a step that a new schema doesn't need.
DELETE FROM awa.schema_migrations WHERE name = %(name)s


-- name: require_empty
-- Stops the script of `awa migrate --sql` in a database that has the schema already.
DO $$
BEGIN
    IF EXISTS (SELECT FROM awa.schema_migrations) THEN
        RAISE EXCEPTION 'this script is for an empty database, but this one has Awa''s schema'
            USING HINT = 'To upgrade the schema, run: awa migrate';
    END IF;
END $$
