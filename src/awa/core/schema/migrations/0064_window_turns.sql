-- awa.awaits_turn and awa.due_time replace it.
DROP FUNCTION IF EXISTS awa.window_delay_of(bigint, bigint, timestamptz);
