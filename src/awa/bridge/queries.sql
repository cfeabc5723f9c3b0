-- name: nothing
-- Does nothing, so that a driver sends the BEGIN that it has postponed.
SELECT 1
