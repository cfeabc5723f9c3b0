-- name: bounds
-- Sets a time limit for the statements of this transaction.
-- params: statement_ms
SELECT set_config('statement_timeout', %(statement_ms)s::text, true)
