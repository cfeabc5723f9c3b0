-- name: join
-- Gives the database a node number unless it has one, and returns its number.
-- params: node
SELECT coalesce(awa.node_number(), awa.set_node_number(%(node)s)) AS node


-- name: is_unused
-- Returns whether the database has never had a job.
SELECT NOT is_called AS unused FROM awa.job_positions


-- name: has_citus
-- Returns whether the database has the extension Citus.
SELECT to_regclass('pg_catalog.pg_dist_local_group') IS NOT NULL AS found


-- name: citus_group
-- Returns the number under which Citus knows this node.
SELECT groupid FROM pg_catalog.pg_dist_local_group


-- name: citus_cluster
-- Returns the numbers of all nodes in this node's cluster.
SELECT DISTINCT groupid FROM pg_catalog.pg_dist_node


-- name: citus_has_tables
-- Returns whether this node knows any distributed table. A removed node knows none.
SELECT EXISTS (SELECT FROM pg_catalog.pg_dist_partition) AS found


-- name: citus_shards
-- Returns the key's shard and its node: the shard of the given table, otherwise the shard of the
-- schema with the key's name, otherwise one for each group of co-located tables.
-- params: key, table (null: any)
-- The view citus_shards would connect to every node to measure the shards.
WITH of_schema AS (
    SELECT t.logicalrelid FROM pg_catalog.pg_namespace n
      JOIN pg_catalog.pg_dist_schema s ON s.schemaid = n.oid
      JOIN pg_catalog.pg_dist_partition t ON t.colocationid = s.colocationid
     WHERE n.nspname = %(key)s::text AND %(table)s::text IS NULL LIMIT 1
), shards AS MATERIALIZED (
    SELECT t.id, pg_catalog.get_shard_id_for_distribution_column(t.id, %(key)s::text) AS shard
      FROM (SELECT %(table)s::text::regclass WHERE %(table)s::text IS NOT NULL
            UNION ALL SELECT logicalrelid FROM of_schema
            UNION ALL
            SELECT min(logicalrelid::oid)::regclass FROM pg_catalog.pg_dist_partition
             WHERE partmethod = 'h' AND %(table)s::text IS NULL
               AND NOT EXISTS (SELECT FROM of_schema)
             GROUP BY colocationid) t(id)
)
SELECT s.id::text AS name, s.shard, min(p.groupid) AS node,
       EXISTS (SELECT FROM pg_catalog.pg_dist_partition t
                WHERE t.logicalrelid = s.id AND t.partmethod = 'h') AS by_column
  FROM shards s JOIN pg_catalog.pg_dist_placement p ON p.shardid = s.shard
 GROUP BY s.id, s.shard ORDER BY 1


-- name: citus_nodes
-- Returns the nodes that hold shards of tenants. Reference tables and local ones don't count.
SELECT n.groupid, n.nodename || ':' || n.nodeport AS address
  FROM pg_catalog.pg_dist_node n
 WHERE n.noderole = 'primary' AND n.groupid IN (
           SELECT p.groupid FROM pg_catalog.pg_dist_placement p
             JOIN pg_catalog.pg_dist_shard s ON s.shardid = p.shardid
             JOIN pg_catalog.pg_dist_partition t ON t.logicalrelid = s.logicalrelid
            WHERE t.partmethod = 'h'
               OR t.colocationid IN (SELECT colocationid FROM pg_catalog.pg_dist_schema))


-- name: citus_is_local
-- Returns whether a shard is on this node.
-- params: shard
SELECT EXISTS (SELECT FROM pg_catalog.pg_dist_placement p
                 JOIN pg_catalog.pg_dist_local_group g ON g.groupid = p.groupid
                WHERE p.shardid = %(shard)s) AS found
