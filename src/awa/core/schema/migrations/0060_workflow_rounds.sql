-- The function gets another parameter, which has a default.
DROP FUNCTION IF EXISTS awa.continue_workflows(bigint[], json[], jsonb);
