-- awa.unnamed_takers replaces it. Only other functions have called it.
DROP FUNCTION IF EXISTS awa.unnamed_queues(text[]);
