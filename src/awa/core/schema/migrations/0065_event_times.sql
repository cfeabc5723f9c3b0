-- Its successor also takes the time of the event.
DROP FUNCTION IF EXISTS awa.add_event(text, text, text[], jsonb, text, text);
