-- It gets a parameter with a default.
DROP FUNCTION IF EXISTS awa.find_arrivals(text[], pg_snapshot, bigint, xid8);
