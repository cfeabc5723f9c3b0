-- concurrently
-- The indexes of format_2.sql and of the migrations 0008 and 0016.
CREATE INDEX deferred_jobs_queue_kind_job_id_idx ON awa.deferred_jobs (queue, kind, job_id)
    WHERE unknown_until = run_at;
CREATE INDEX deferred_jobs_state_queue_idx ON awa.deferred_jobs (state, queue)
    WHERE nullif(state, 'scheduled') IS NOT NULL;
CREATE INDEX finished_jobs_queue_idx ON awa.finished_jobs (queue) WHERE state = 'failed';
CREATE INDEX ready_entries_lane_id_txid_lane_seq_idx ON awa.ready_entries (lane_id, txid, lane_seq)
    WHERE txid IS NOT NULL;
DROP INDEX IF EXISTS awa.ready_entries_lane_id_txid_lane_seq_idx_old;
