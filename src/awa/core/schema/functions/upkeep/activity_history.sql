-- Returns the start of the step that contains a time. Steps don't depend on the time zone.
CREATE OR REPLACE FUNCTION awa.history_step(p_step_s int, p_at timestamptz) RETURNS timestamptz
LANGUAGE sql IMMUTABLE
    RETURN date_bin(make_interval(secs => p_step_s), p_at, to_timestamp(0));

-- Returns the time at which an interval of the statistics counts: the middle of its last ten
-- seconds. A longer interval spans a period without a leader, whose steps have to stay empty.
CREATE OR REPLACE FUNCTION awa.counted_at(p_end timestamptz, p_seconds float8) RETURNS timestamptz
LANGUAGE sql STABLE
    RETURN p_end - make_interval(secs => least(p_seconds, 10) / 2);

-- Estimates the sum of a histogram's times from the geometric middle of each bucket.
CREATE OR REPLACE FUNCTION awa.histogram_total_ms(p_counts bigint[]) RETURNS float8
LANGUAGE sql IMMUTABLE
    RETURN (SELECT coalesce(sum(h.jobs * 2 ^ ((h.bucket::float8 - 1.5) / 2)), 0)
              FROM unnest(p_counts) WITH ORDINALITY h(jobs, bucket) WHERE h.jobs > 0);

-- Adds an interval of the statistics to the steps in which it counts. As a trigger, this
-- happens exactly once for each interval, whichever release the leader has.
-- index: activity_history primary key
-- bound: two rows
CREATE OR REPLACE FUNCTION awa.roll_up_activity() RETURNS trigger
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    moment constant timestamptz := awa.counted_at(NEW.at, NEW.seconds);
    total_ms constant float8 := coalesce(NEW.run_ms, awa.histogram_total_ms(NEW.run));
BEGIN
    INSERT INTO awa.activity_history AS h (step_s, scope, at, name, seconds, arrived, started,
                                           completed, failed, retried, run_ms, pickup)
    SELECT s.step_s, NEW.scope, awa.history_step(s.step_s, moment), NEW.name, NEW.seconds,
           NEW.arrived, NEW.started, NEW.completed, NEW.failed, NEW.retried, total_ms, NEW.pickup
      FROM (VALUES (600), (3600)) s(step_s)  -- DAY and WEEK in toolkit/history.py
        ON CONFLICT (step_s, scope, at, name) DO UPDATE
       SET seconds = h.seconds + excluded.seconds, arrived = h.arrived + excluded.arrived,
           started = h.started + excluded.started, completed = h.completed + excluded.completed,
           failed = h.failed + excluded.failed, retried = h.retried + excluded.retried,
           run_ms = h.run_ms + excluded.run_ms,
           pickup = ARRAY(SELECT coalesce(b.earlier, 0) + coalesce(b.added, 0)
                            FROM (SELECT unnest(h.pickup), unnest(excluded.pickup))
                                 b(earlier, added));
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER roll_up_activity AFTER INSERT ON awa.activity
    FOR EACH ROW EXECUTE FUNCTION awa.roll_up_activity();
