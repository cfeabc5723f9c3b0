-- Advisory locks need no rights, so any role can take the locks of Awa. See
-- docs/internals/storage.md#foreign-locks.

-- Takes the lock of a lane or a limited queue until the transaction ends, and returns whether it
-- did.
-- index: bypassed_locks primary key; the table is normally empty
-- The table lock keeps awa.bypass_foreign_locks from changing the kind of lock while one is held.
CREATE OR REPLACE FUNCTION awa.take_lock(p_class int, p_key int, p_wait boolean DEFAULT false)
RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    LOCK TABLE awa.bypassed_locks IN ROW SHARE MODE;
    PERFORM FROM awa.bypassed_locks b WHERE b.class = p_class AND b.key = p_key;
    IF NOT FOUND THEN
        IF NOT p_wait THEN RETURN pg_try_advisory_xact_lock(p_class, p_key); END IF;
        PERFORM pg_advisory_xact_lock(p_class, p_key);
    ELSIF p_wait THEN
        PERFORM FROM awa.bypassed_locks b WHERE b.class = p_class AND b.key = p_key FOR UPDATE;
    ELSE
        PERFORM FROM awa.bypassed_locks b WHERE b.class = p_class AND b.key = p_key
            FOR UPDATE SKIP LOCKED;
    END IF;
    RETURN FOUND;
END $$;

-- Locks the barrier of maintenance or of operations until the transaction ends, and returns whether
-- it did. A barrier is a table without rows.
-- params: class (which barrier); key (unused); mode: shared, alone, or try (alone, without waiting)
CREATE OR REPLACE FUNCTION awa.lock_gate(p_class int, p_key int, p_mode text) RETURNS boolean
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    EXECUTE format('LOCK TABLE awa.%s_gate IN %s',
                   CASE p_class WHEN awa.maintenance_lock() THEN 'maintenance'
                                WHEN awa.operations_lock() THEN 'operations' END,
                   CASE p_mode WHEN 'shared' THEN 'ROW SHARE MODE'
                               WHEN 'alone' THEN 'EXCLUSIVE MODE'
                               WHEN 'try' THEN 'EXCLUSIVE MODE NOWAIT' END);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    IF p_mode <> 'try' THEN RAISE; END IF;
    RETURN false;
END $$;

-- Returns the advisory locks of Awa that other programs hold. Awa holds these only in transactions
-- that also have a lock on one of its tables, and viewers and producers hold only the locks of
-- concurrency permits. Locks that only cause notifications are left out.
-- bound: reads pg_locks once, or three times if it finds one: the view isn't a consistent snapshot
CREATE OR REPLACE FUNCTION awa.foreign_locks() RETURNS TABLE (pid int, class int, key int)
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    candidates jsonb[];
BEGIN
    IF NOT has_table_privilege('pg_locks', 'SELECT') THEN RETURN; END IF;
    FOR reading IN 1 .. 3 LOOP
        candidates := ARRAY(
            WITH held AS MATERIALIZED (
                SELECT l.* FROM pg_locks l JOIN pg_database d ON d.oid = l.database
                 WHERE d.datname = current_database()
            )
            SELECT lock_id FROM held h,
                 jsonb_build_array(h.pid, h.classid::int, h.objid::int) lock_id
             WHERE h.locktype = 'advisory' AND h.objsubid = 2 AND h.granted
               AND h.classid IN (awa.migration_lock(), awa.lane_lock(), awa.queue_limit_lock(),
                                 awa.key_place_lock())
               AND (reading = 1 OR lock_id IN (SELECT unnest(candidates)))
               AND ((h.virtualtransaction,
                     h.classid IN (awa.lane_lock(), awa.queue_limit_lock())) NOT IN (
                   SELECT t.virtualtransaction,
                          c.relname = 'bypassed_locks' AND t.mode = 'RowShareLock'
                     FROM held t JOIN pg_class c ON c.oid = t.relation
                    WHERE c.relnamespace = 'awa'::regnamespace)
                 OR EXISTS (
                   SELECT FROM pg_stat_get_activity(h.pid) a WHERE a.pid = h.pid AND NOT EXISTS (
                       SELECT FROM pg_roles r WHERE pg_has_role(a.usesysid, r.oid, 'MEMBER')
                          AND CASE h.classid
                              WHEN awa.key_place_lock()
                              THEN has_schema_privilege(r.oid, 'awa', 'USAGE')
                              ELSE has_table_privilege(r.oid, 'awa.bypassed_locks', 'UPDATE')
                              END))));
        EXIT WHEN candidates = '{}' OR reading = 3;
        PERFORM pg_sleep(0.05);
    END LOOP;
    RETURN QUERY SELECT (s ->> 0)::int, (s ->> 1)::int, (s ->> 2)::int FROM unnest(candidates) s;
END $$;

-- Stops using the advisory lock of a lane or queue if another program holds it. It is used again
-- after an hour if it is free, because a row lock makes even an idle claim write.
-- bound: delays claims for at most the lock_timeout, and only if there is something to switch
CREATE OR REPLACE FUNCTION awa.bypass_foreign_locks() RETURNS void
LANGUAGE plpgsql VOLATILE SET lock_timeout = '500ms' AS $$
DECLARE
    changes constant awa.bypassed_locks[] := ARRAY(
        SELECT ROW(class, key, b.since)::awa.bypassed_locks
          FROM (SELECT l.class, l.key FROM awa.foreign_locks() l
                INTERSECT (SELECT awa.lane_lock(), l.lane_id FROM awa.lanes l
                           UNION ALL SELECT awa.queue_limit_lock(), hashtext(m.queue)
                                       FROM awa.queue_meta m)) f
          FULL JOIN awa.bypassed_locks b USING (class, key)
         WHERE b.since IS NULL OR (f.key IS NULL AND b.since < now() - interval '1 hour'));
BEGIN
    IF cardinality(changes) = 0 THEN RETURN; END IF;
    LOCK TABLE awa.bypassed_locks IN EXCLUSIVE MODE;
    DELETE FROM awa.bypassed_locks b WHERE b = ANY (changes);
    INSERT INTO awa.bypassed_locks (class, key)
    SELECT c.class, c.key FROM unnest(changes) c WHERE c.since IS NULL ON CONFLICT DO NOTHING;
END $$;
