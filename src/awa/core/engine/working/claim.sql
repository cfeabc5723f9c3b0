-- name: claim_kinds
-- Like engine/claim, but passes the jobs of other kinds.
-- moves: available -> running
-- bound: max_jobs; the bound of awa.positions_of_kinds for each lane
-- params: those of engine/claim; kinds, read_to (see awa.claim)
-- With confirms_later, no job starts before awa.confirm_claim has committed, as in engine/claim.
SELECT job_id, lane_id, claim_no, lane_seq, queue, priority, kind, args::text, attempt,
       max_attempts, tags, metadata,
       errors, date_part('epoch', run_at), date_part('epoch', created_at),
       date_part('epoch', ready_at),
       date_part('epoch', claimed_at), date_part('epoch', deadline_at)
  FROM awa.claim_jobs(
           CASE WHEN concat(set_config('awa.used_claim_numbers', %(used_numbers)s, true),
                            CASE WHEN %(confirms_later)s
                                 THEN set_config('synchronous_commit', 'off', true) END) <> ''
                THEN %(queue)s::text END,
           %(max_jobs)s, %(runtime_id)s::uuid, %(deadline_s)s::float8,
           %(kinds)s::text[], %(read_to)s::jsonb)
