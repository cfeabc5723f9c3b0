-- As in the lanes storage. Rows are deleted one by one, so only the lock of a row can keep it.
-- index: ready_entries_completed
-- bound: one row
CREATE OR REPLACE FUNCTION awa.overdue_slots(p_due_before timestamptz, p_keep_from timestamptz)
RETURNS TABLE (oldest_at timestamptz, cause text, queue text, jobs bigint, newest_at timestamptz,
               pid int)
LANGUAGE sql VOLATILE SET enable_seqscan = off AS $$
    SELECT r.closed_at, CASE WHEN a.pid IS NULL THEN 'unknown' ELSE 'lock' END, NULL, NULL::bigint,
           NULL::timestamptz, a.pid
      FROM (SELECT e.closed_at, e.xmax AS locked_by FROM awa.ready_entries e
             WHERE e.closed_at < p_due_before ORDER BY e.closed_at LIMIT 1) r
      LEFT JOIN pg_stat_activity a ON a.backend_xid = r.locked_by;
$$;
