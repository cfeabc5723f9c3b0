-- Returns whether the database was restored into another cluster, where stored transaction ids mean
-- nothing.

CREATE OR REPLACE FUNCTION awa.was_restored() RETURNS boolean
LANGUAGE sql VOLATILE AS $$
    SELECT g.last_txid > pg_current_xact_id()
        OR g.system_identifier <> (SELECT s.system_identifier FROM pg_control_system() s)
      FROM awa.ring g;
$$;

-- Moves each sequence past the values in use, because logical replication doesn't copy sequences.
-- A column belongs to the sequence of its identity or default. Copies of ids are known by name.
-- bound: reads the tables with ids and positions once
CREATE OR REPLACE FUNCTION awa.advance_sequences() RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    used record;
BEGIN
    FOR used IN
        SELECT s.sequence, c.oid::regclass AS source,
               string_agg(format('max(%I)%s', a.attname,
                                 CASE a.attname WHEN 'cursor' THEN ' - 1' END), ', ') AS highest
          FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
          LEFT JOIN LATERAL (
               SELECT q.oid::regclass::text FROM pg_attrdef f
                 JOIN pg_depend p ON p.classid = 'pg_attrdef'::regclass AND p.objid = f.oid
                 JOIN pg_class q ON p.refclassid = 'pg_class'::regclass AND q.oid = p.refobjid
                WHERE f.adrelid = c.oid AND f.adnum = a.attnum AND q.relkind = 'S') d(sequence)
            ON true
         CROSS JOIN LATERAL (SELECT CASE
                   WHEN a.attidentity <> ''
                       THEN pg_get_serial_sequence(c.oid::regclass::text, a.attname)
                   WHEN d.sequence IS NOT NULL THEN d.sequence
                   WHEN a.attname IN ('job_id', 'workflow_id', 'lane_seq', 'cursor',
                                      'last_position')
                       THEN 'awa.job_positions'
                   WHEN a.attname IN ('step_id', 'parent_step') THEN 'awa.workflow_step_ids'
                   WHEN a.attname IN ('claim_id', 'claim_no')
                       THEN to_regclass('awa.claim_numbers')::text END) s(sequence)
         WHERE c.relnamespace = 'awa'::regnamespace AND c.relkind = 'r' AND s.sequence IS NOT NULL
           AND a.atttypid IN ('int'::regtype, 'bigint'::regtype)
           -- An operation can name ids that never existed.
           AND c.relname <> 'batch_operation_blocks'
         GROUP BY 1, 2
    LOOP
        EXECUTE format('SELECT setval(%1$L, u.n) FROM %1$s s, (SELECT greatest(%2$s) FROM %3$s) u(n)
                         WHERE u.n >= s.last_value + s.is_called::int',
                       used.sequence, used.highest, used.source);
    END LOOP;
END $$;
