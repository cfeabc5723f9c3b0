-- Internal functions that have other names today. Their callers were replaced by the earlier files.
DROP FUNCTION IF EXISTS awa.as_before, awa.only_stamps, awa.stand_at, awa.ways_out,
    awa.what_changes, awa.with_more, awa.cancel_losers, awa.check_outlasting, awa.choose_jobs,
    awa.follow_workflows, awa.judge_values, awa.listed_jobs, awa.may_lose_job, awa.name_rescued,
    awa.unhindered_compensations, awa.wake_sleepers;

-- Only the functions of releases before 0.9.0 called these, and the earlier files replace those.
DROP FUNCTION IF EXISTS awa.cancellation, awa.finish_variously, awa.values_after_attempt;
