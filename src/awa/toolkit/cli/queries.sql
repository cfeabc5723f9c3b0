-- name: is_viewer
-- Returns whether this role may read jobs, but change nothing.
SELECT pg_catalog.has_table_privilege('awa.events', 'SELECT')
       AND NOT pg_catalog.has_table_privilege('awa.events', 'INSERT') AS is_viewer
