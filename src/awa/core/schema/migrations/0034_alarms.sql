-- Findings that begin together can share an episode. See docs/adr/0086-alarms.md.
ALTER TABLE awa.findings
    ADD COLUMN episode_at timestamptz,                     -- when its episode began
    ADD COLUMN is_shared  boolean NOT NULL DEFAULT false;  -- others began it too

-- Digests of the recipients that have the notice already, if its receiver has several.
ALTER TABLE awa.notices ADD COLUMN delivered text[] NOT NULL DEFAULT '{}';

-- When a job of each queue last ended, and how long its jobs usually run. Unlike the statistics,
-- this outlasts the day between two runs of a nightly queue.
CREATE TABLE awa.queue_paces (
    queue    text PRIMARY KEY,      -- empty for the queues that share their statistics
    ended_at timestamptz NOT NULL,  -- the end of that interval of the statistics
    run      float8[] NOT NULL      -- a histogram like activity.run, in which old intervals fade
) WITH (fillfactor = 50);
