-- Move a waiting job.
-- params: id, queue
select m.outcome
  from awa.lock_waiting(array[%(id)s::bigint]) w
 cross join lateral awa.relocate(array[w.job_id], array[w.lane_id], array[w.lane_seq],
                                 array[w.slot], %(queue)s, null) m
