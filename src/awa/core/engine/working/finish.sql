-- name: finish_unless_steps_lost
-- Calls awa.finish, except for workflows whose latest entries the database has lost.
-- params: the parameters of awa.finish and awa.void_if_steps_lost
-- It is one statement, because a pooler can hide a failover between two.
SELECT * FROM awa.finish(
    %(runtime)s::uuid, %(lanes)b::int[],
    awa.void_if_steps_lost(%(claim_nos)b::bigint[], %(relies_on)s::jsonb),
    %(seqs)b::bigint[], %(outcomes)s::text[], %(delays_s)s::float8[], %(errors)s::jsonb[],
    %(metadata)s::jsonb[], %(callbacks)s::uuid[])
