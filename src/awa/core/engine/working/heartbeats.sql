-- name: heartbeat_unless_locked
-- Calls awa.heartbeat, and gives up if it has to wait for a lock for `lock_ms`.
-- params: lock_ms, and the parameters of awa.heartbeat
-- The condition makes the call depend on the setting, which is therefore changed first.
SELECT h.* FROM set_config('lock_timeout', %(lock_ms)s::text, true) s(lock_timeout),
       awa.heartbeat(CASE WHEN s.lock_timeout IS NOT NULL THEN %(runtime)s::uuid END,
                     %(open_since)s::timestamptz, %(lanes)b::int[], %(claim_nos)b::bigint[],
                     %(seqs)b::bigint[], %(progress)s::jsonb[], %(metadata)s::jsonb[],
                     %(holds_no_others)s::boolean) h
