-- Fill all slots of the ring with `jobs` completed jobs, each claimed alone by `runtime`. Most jobs
-- of the oldest slot have expired, as they have in the hours before a prune.
CREATE TEMPORARY TABLE completed ON COMMIT DROP AS
SELECT n, nextval('awa.job_positions') AS id, (n - 1) * 8 / %(jobs)s AS slot,
       (SELECT awa.lane_for('default', 2, 0)) AS lane_id,
       now() - interval '26 hours' + interval '24 hours' * n / %(jobs)s AS at
  FROM generate_series(1, %(jobs)s) n;
INSERT INTO awa.ready_entries (lane_seq, job_id, txid, ready_at, created_at, lane_id, slot, kind,
                               args)
SELECT id, id, (3 + n * 500 / %(jobs)s)::text::xid8, at, at, lane_id, slot, 'k', '{}'
  FROM completed;
INSERT INTO awa.lane_claims (claim_no, cursor, claimed_at, deadline_at, runtime_id, lane_id, jobs,
                             slot, seqs, seen, owed, total)
SELECT n, id + 1, at, at + interval '5 minutes', %(runtime)s, lane_id, 1, slot,
       int8multirange(int8range(id, id + 1)), pg_current_snapshot(), '{}', n FROM completed;
INSERT INTO awa.attempt_closures (claim_no, closed_at, lane_id, jobs, slot, outcome, seqs)
SELECT n, at, lane_id, 1, slot, 'completed', int8multirange(int8range(id, id + 1)) FROM completed;
INSERT INTO awa.job_results (job_id, slot, value) SELECT id, 0, '1' FROM completed;
UPDATE awa.ring SET current_slot = 7;

-- A queue that is no longer used keeps its lane and its head.
INSERT INTO awa.lane_claims (claim_no, cursor, claimed_at, lane_id, jobs, slot, seqs, seen, owed)
SELECT 1, 1, now() - interval '40 days', awa.lane_for('former-' || n, 2, 0), 0, n %% 8, '{}',
       pg_current_snapshot(), '{}' FROM generate_series(1, %(unused_lanes)s) n;
