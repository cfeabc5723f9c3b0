-- name: begin_session
-- Creates a browser session.
-- params: digest (of the session token), actor, role,
--         api_token_hmac (see awa.toolkit.http.sessions), keep_s
INSERT INTO awa.http_sessions (digest, actor, role, api_token_hmac, expires_at)
VALUES (%(digest)s, %(actor)s, %(role)s, %(api_token_hmac)s,
        now() + make_interval(secs => %(keep_s)s))


-- name: bound
-- Sets the limits of a request's transaction, whether it is read-only, and who makes its changes.
-- params: read_only (on, or null: as it is), statement_ms, lock_ms, idle_ms, actor
SELECT set_config('transaction_read_only',
                  coalesce(%(read_only)s, current_setting('transaction_read_only')), true),
       set_config('statement_timeout', %(statement_ms)s::text, true),
       set_config('awa.actor', %(actor)s::text, true),
       set_config('awa.omit_large', '1', true),
       set_config('lock_timeout', %(lock_ms)s::text, true),
       set_config('idle_in_transaction_session_timeout', %(idle_ms)s::text, true)


-- name: end_session
-- Deletes a browser session.
-- moves: deletes a row of awa.http_sessions
-- params: digest (of the session token)
DELETE FROM awa.http_sessions s WHERE s.digest = %(digest)s


-- name: find_session
-- Returns a browser session that hasn't expired.
-- params: digest (of the session token)
SELECT s.actor, s.role, s.api_token_hmac, s.created_at, s.expires_at
  FROM awa.http_sessions s
 WHERE s.digest = %(digest)s
   AND s.expires_at > now()


-- name: session_start
-- Returns the created_at of a session that this transaction inserts.
SELECT now()
