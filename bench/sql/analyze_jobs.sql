-- Update the statistics of the tables that operations read, as autovacuum would later.
analyze awa.ready_entries_0, awa.ready_tombstones_0, awa.lane_claims_0, awa.attempt_closures_0,
        awa.lanes, awa.deferred_jobs, awa.finished_jobs, awa.dlq_entries, awa.batch_operation_blocks
