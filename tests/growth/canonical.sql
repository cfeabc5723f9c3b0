-- Write `jobs` completed jobs of the last day, each claimed alone by `runtime`.
INSERT INTO awa.ready_entries (lane_seq, job_id, txid, ready_at, created_at, lane_id, slot, kind,
                               args, claim_id, attempted_at, deadline_at, runtime_id, closed_at)
SELECT id, id, (3 + n * 500 / %(jobs)s)::text::xid8, at, at, (SELECT awa.lane_for('default', 2, 0)),
       0, 'k', '{}', nextval('awa.claim_numbers'), at, at + interval '5 minutes', %(runtime)s, at
  FROM (SELECT n, nextval('awa.job_positions') AS id,
               now() - interval '23 hours' + interval '21 hours' * n / %(jobs)s AS at
          FROM generate_series(1, %(jobs)s) n) completed;

SELECT awa.lane_for('former-' || n, 2, 0) FROM generate_series(1, %(unused_lanes)s) n;
