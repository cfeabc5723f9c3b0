-- Returns the database's number in its fleet, or null. It is stored in bits 48 to 52 of the
-- sequence of job ids. Ids below 2^47 belong to no node, so new ids never equal another database's
-- old ones.
CREATE OR REPLACE FUNCTION awa.node_number() RETURNS int
LANGUAGE sql VOLATILE AS $$
    SELECT (p.last_value >> 48)::int FROM awa.job_positions p WHERE p.last_value >> 47 > 0;
$$;

-- Sets the node number for the ids of new jobs, and returns it. It can only grow, because the
-- sequence also orders the lanes.
CREATE OR REPLACE FUNCTION awa.set_node_number(node int) RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    present int;
BEGIN
    PERFORM pg_advisory_xact_lock(awa.migration_lock(), 0);
    present := awa.node_number();
    IF (node BETWEEN coalesce(present, 0) AND 31) IS NOT TRUE THEN
        RAISE EXCEPTION 'the node number must be between % and 31, got %',
            coalesce(present, 0), node USING ERRCODE = '22023';
    ELSIF node IS DISTINCT FROM present THEN
        PERFORM setval('awa.job_positions', greatest(node::bigint << 48, 1::bigint << 47));
    END IF;
    RETURN node;
END $$;

-- Returns the node numbers that the fleet has used, with the names of their databases. Producers
-- need them to place jobs, and have no rights on tables.
CREATE OR REPLACE FUNCTION awa.fleet_names() RETURNS TABLE (node int, name text)
LANGUAGE sql VOLATILE SECURITY DEFINER AS $$
    SELECT m.node, m.name FROM awa.fleet_members m;
$$;

-- Returns the name under which this database has joined its fleet, or null. Programs compare it
-- with their own list of databases.
CREATE OR REPLACE FUNCTION awa.fleet_name() RETURNS text
LANGUAGE sql VOLATILE SECURITY DEFINER AS $$
    SELECT m.name FROM awa.fleet_members m WHERE m.node = awa.node_number();
$$;

-- Returns the fleet's past and present members, as this database knows them.
CREATE OR REPLACE FUNCTION awa.fleet_roster()
RETURNS TABLE (node int, name text, generation int, is_draining boolean, is_removed boolean,
               has_placement boolean, citus_table text, is_self boolean)
LANGUAGE sql VOLATILE SECURITY DEFINER AS $$
    SELECT m.node, m.name, m.generation, m.is_draining, m.removed_at IS NOT NULL, m.has_placement,
           m.citus_table, m.node IS NOT DISTINCT FROM awa.node_number()
      FROM awa.fleet_members m ORDER BY m.node;
$$;

-- Records how the application places keys, for the command line and the HTTP API.
CREATE OR REPLACE FUNCTION awa.record_placement(p_has_placement boolean, p_citus_table text)
RETURNS void
LANGUAGE sql VOLATILE SECURITY DEFINER AS $$
    UPDATE awa.fleet_members m SET has_placement = p_has_placement, citus_table = p_citus_table
     WHERE (m.has_placement, m.citus_table) IS DISTINCT FROM (p_has_placement, p_citus_table);
$$;

-- Refuses a job in a database that has left its fleet, unless a worker still runs here.
CREATE OR REPLACE FUNCTION awa.refuse_after_removal() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    own_name constant text := (SELECT m.name FROM awa.fleet_members m
                                WHERE m.node = awa.node_number() AND m.removed_at IS NOT NULL);
BEGIN
    IF own_name IS NOT NULL AND NOT EXISTS (
           SELECT FROM awa.runtimes r
            WHERE r.state = 'alive' AND r.heartbeat_at > clock_timestamp() - interval '1 min') THEN
        RAISE EXCEPTION 'the database % has left its fleet, and no worker runs its jobs', own_name
            USING ERRCODE = '55006',
            HINT = 'enqueue in a database of the fleet; to use this one alone, run there: '
                   'DELETE FROM awa.fleet_members';
    END IF;
    RETURN new;
END $$;

-- Adds or drops that check. Only removed databases have the triggers, so others don't pay for them.
-- Adding them waits for open enqueues, so the caller can count the jobs afterwards.
CREATE OR REPLACE FUNCTION awa.guard_removal(p_is_removed boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET lock_timeout = '5s' AS $$
DECLARE
    jobs regclass;
BEGIN
    FOREACH jobs IN ARRAY '{awa.deferred_jobs,awa.ready_entries}'::regclass[] LOOP
        EXECUTE format(CASE WHEN p_is_removed
            THEN 'CREATE OR REPLACE TRIGGER refuse_after_removal BEFORE INSERT ON %s '
                 'FOR EACH ROW EXECUTE FUNCTION awa.refuse_after_removal()'
            ELSE 'DROP TRIGGER IF EXISTS refuse_after_removal ON %s' END, jobs);
    END LOOP;
END $$;
