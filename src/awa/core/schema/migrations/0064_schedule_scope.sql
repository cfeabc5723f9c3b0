-- The result gets the column has_scope.
DROP FUNCTION IF EXISTS awa.schedule_times(text);
