-- name: is_coordinator
-- Returns whether this database, which has Citus, coordinates other nodes.
SELECT g.groupid = 0 AND EXISTS (SELECT FROM pg_catalog.pg_dist_node n WHERE n.groupid <> 0)
  FROM pg_catalog.pg_dist_local_group g


-- name: citus_route
-- Returns the number of this node, and the type of the keys (null: not set up).
SELECT g.groupid,
       (SELECT pg_catalog.format_type(p.proargtypes[0], -1) FROM pg_catalog.pg_proc p
         WHERE p.proname = 'enqueue'
           AND p.pronamespace = pg_catalog.to_regnamespace('awa_citus')::oid) AS key_type
  FROM pg_catalog.pg_dist_local_group g


-- name: citus_colocation
-- Returns the colocation group by which the coordinator passes on jobs, and the group of a table.
-- params: table
SELECT (SELECT max(o.colocationid) FROM pg_catalog.pg_dist_object o
         WHERE o.classid = 'pg_catalog.pg_proc'::regclass
           AND o.objid = pg_catalog.to_regproc('awa_citus.enqueue')) AS of_jobs,
       (SELECT t.colocationid FROM pg_catalog.pg_dist_partition t
         WHERE t.logicalrelid = pg_catalog.to_regclass(%(table)s)) AS of_table


-- name: citus_enqueue
-- Adds jobs on the node of a key. Citus only delegates a statement that is nothing but the call.
-- bound: the caller's chunk
-- params: key; args and request, as awa.enqueue_routed
SELECT awa_citus.enqueue(%(key)s::text::{key_type}, %(args)b::json[], %(request)s::jsonb) AS result


-- name: citus_distribution
-- Returns the distribution column of a table, and whether a cast to its type gives a constant,
-- which Citus needs to choose a node.
-- params: table
SELECT t.logicalrelid::text AS table, a.attname AS column,
       pg_catalog.format_type(a.atttypid, -1) AS key_type, p.provolatile = 'i' AS is_constant
  FROM pg_catalog.pg_dist_partition t
  JOIN pg_catalog.pg_attribute a ON a.attrelid = t.logicalrelid
   AND a.attname = pg_catalog.column_to_column_name(t.logicalrelid, t.partkey)
  JOIN pg_catalog.pg_type y ON y.oid = a.atttypid
  JOIN pg_catalog.pg_proc p ON p.oid = y.typinput
 WHERE t.logicalrelid = pg_catalog.to_regclass(%(table)s) AND t.partmethod = 'h'


-- name: citus_begin_set_up
-- Lets the following statements reach all nodes, and waits for another set-up or migration.
-- 4711 is awa.migration_lock(), which may not exist yet.
SET LOCAL citus.enable_ddl_propagation = on;
SET LOCAL citus.multi_shard_modify_mode = sequential;
SELECT pg_catalog.pg_advisory_xact_lock(4711, 0)


-- name: citus_drop_route
-- Drops the function, so that it can get another type of key.
DROP FUNCTION awa_citus.enqueue


-- name: citus_set_up
-- Creates the function that Citus runs on the node of a key. It has the rights of its caller.
-- If Citus can't delegate a call, it silently runs it in place, so the function checks the shard.
-- get_shard_id_for_distribution_column would need the table's name, and the right to read it.
-- The caller passes the colocation, which alter_distributed_table leaves outdated on the nodes.
CREATE SCHEMA IF NOT EXISTS awa_citus;
GRANT USAGE ON SCHEMA awa_citus TO PUBLIC;
CREATE OR REPLACE FUNCTION awa_citus.enqueue(key {key_type}, args json[], request jsonb)
RETURNS text LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    here constant int := (SELECT groupid FROM pg_dist_local_group);
    hash constant int := worker_hash(key);
    colocated constant regclass := (
        SELECT t.logicalrelid FROM pg_dist_partition t
         WHERE t.colocationid = (request ->> 'colocation')::int LIMIT 1);
    shard constant bigint := (
        SELECT s.shardid FROM pg_dist_shard s WHERE s.logicalrelid = colocated
           AND hash BETWEEN s.shardminvalue::bigint AND s.shardmaxvalue::bigint);
BEGIN
    IF NOT EXISTS (SELECT FROM pg_dist_placement WHERE shardid = shard AND groupid = here) THEN
        RETURN json_build_object('refused', CASE here WHEN 0 THEN 'not_delegated' ELSE 'moved' END);
    ELSIF to_regproc('awa.enqueue_routed') IS NULL THEN
        RETURN json_build_object('refused', 'outside');
    END IF;
    RETURN awa.enqueue_routed(args, request);
END $$;
GRANT EXECUTE ON FUNCTION awa_citus.enqueue TO PUBLIC;
SELECT pg_catalog.create_distributed_function(
    'awa_citus.enqueue'::regproc::oid::regprocedure, 'key', colocate_with := {table},
    force_delegation := true)


-- name: has_workers
-- Returns whether a program has sent a heartbeat to this database lately.
SELECT EXISTS (SELECT FROM awa.runtimes
                WHERE state = 'alive' AND heartbeat_at > now() - interval '1 hour')


-- name: can_ask_coordinator
-- Returns whether this node knows the coordinator's address, and may send it a statement.
SELECT EXISTS (SELECT FROM pg_catalog.pg_dist_node WHERE groupid = 0)
   AND has_function_privilege(to_regproc('pg_catalog.run_command_on_coordinator'), 'EXECUTE')


-- name: ask_coordinator
-- Returns the value of a statement on the coordinator as text, or no row if it fails there.
-- params: statement
SELECT result FROM pg_catalog.run_command_on_coordinator(%(statement)s) WHERE success
