-- Running attempts. The runner itself counts the jobs that were never claimed.
select coalesce((select sum(jobs) from awa.lane_claims), 0)
    - coalesce((select sum(jobs) from awa.attempt_closures), 0)
       as unfinished
