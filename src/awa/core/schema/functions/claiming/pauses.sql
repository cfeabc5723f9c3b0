-- Tells the workers that a queue or a release was paused, so that they hand back the jobs that they
-- haven't started. See apps/worker/claiming/pauses.py.
-- Claims obey a pause without this message. So it is left out where it could fail the commit: if
-- the notification queue is almost full, or if the transaction has set awa.wake to 'never'.
CREATE OR REPLACE FUNCTION awa.announce_pause() RETURNS trigger
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    subject constant text := tg_argv[0];  -- the column that has the name: 'queue' or 'release'
BEGIN
    IF pg_notification_queue_usage() < 0.9
       AND current_setting('awa.wake', true) IS DISTINCT FROM 'never' THEN
        PERFORM pg_notify('awa_control',
                          jsonb_build_object('paused_' || subject, to_jsonb(new) -> subject)::text);
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER announce_pause AFTER INSERT OR UPDATE OF paused ON awa.queue_meta
    FOR EACH ROW WHEN (new.paused) EXECUTE FUNCTION awa.announce_pause('queue');

CREATE OR REPLACE TRIGGER announce_pause AFTER INSERT OR UPDATE OF paused_at ON awa.releases
    FOR EACH ROW WHEN (new.paused_at IS NOT NULL) EXECUTE FUNCTION awa.announce_pause('release');
