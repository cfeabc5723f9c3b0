-- name: bounds
-- Sets a time limit for the statements of this transaction.
-- params: statement_ms
SELECT set_config('statement_timeout', %(statement_ms)s::text, true),
       -- As in db/bounds.
       CASE WHEN version() ~ 'linux|darwin|bsd'
            THEN set_config('client_connection_check_interval', '1s', true) END AS watched
