-- Tells the workers about a pause or a change of a rate limit, which they apply to the jobs that
-- they prefetch. See apps/worker/claiming/controls.py.
-- Claims obey both without this message. So it is left out where it could fail the commit: if the
-- notification queue is almost full, or if the transaction has set awa.wake to 'never'.
CREATE OR REPLACE FUNCTION awa.announce_control() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    message_key constant text := tg_argv[0];
    name_column constant text := tg_argv[1];
BEGIN
    IF pg_notification_queue_usage() < 0.9
       AND current_setting('awa.wake', true) IS DISTINCT FROM 'never' THEN
        PERFORM pg_notify('awa_control',
                          jsonb_build_object(message_key, to_jsonb(new) -> name_column)::text);
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER announce_pause AFTER INSERT OR UPDATE OF paused ON awa.queue_meta
    FOR EACH ROW WHEN (new.paused)
    EXECUTE FUNCTION awa.announce_control('paused_queue', 'queue');

CREATE OR REPLACE TRIGGER announce_pause AFTER INSERT OR UPDATE OF paused_at ON awa.releases
    FOR EACH ROW WHEN (new.paused_at IS NOT NULL)
    EXECUTE FUNCTION awa.announce_control('paused_release', 'release');

CREATE OR REPLACE TRIGGER announce_first_rate AFTER INSERT ON awa.queue_meta
    FOR EACH ROW WHEN (new.rate_limit IS NOT NULL)
    EXECUTE FUNCTION awa.announce_control('changed_rate', 'queue');

CREATE OR REPLACE TRIGGER announce_changed_rate AFTER UPDATE OF rate_limit ON awa.queue_meta
    FOR EACH ROW WHEN (new.rate_limit IS DISTINCT FROM old.rate_limit)
    EXECUTE FUNCTION awa.announce_control('changed_rate', 'queue');
