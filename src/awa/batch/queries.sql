-- name: bounds
-- Sets a time limit for the statements of this transaction.
-- params: statement_ms
SELECT set_config('statement_timeout', %(statement_ms)s::text, true),
       -- As in db/bounds.
       CASE WHEN version() ~ 'linux|darwin|bsd'
            THEN set_config('client_connection_check_interval', '1s', true) END AS watched


-- name: check_hold
-- Raises an error if the hold of an operation can't have this predicate or these exclusions.
-- params: predicate (null: none), exclusions
SELECT awa.check_predicate(%(predicate)s::text, true),
       (SELECT count(awa.check_exclusion(exclusion, true)::text)
          FROM jsonb_array_elements(%(exclusions)s::jsonb) exclusion)


-- name: may_hold
-- Returns whether this role may create the rule that holds the jobs of an operation.
SELECT has_table_privilege('awa.rules', 'INSERT')
