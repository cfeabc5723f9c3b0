-- name: join
-- Gives the database a node number unless it has one, and returns its number.
-- params: node
SELECT coalesce(awa.node_number(), awa.set_node_number(%(node)s)) AS node
