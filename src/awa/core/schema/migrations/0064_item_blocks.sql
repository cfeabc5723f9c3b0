-- The items of operations are stored in blocks: see functions/items/read_items.sql. A row without
-- arrays is a block of one item, so the stored rows stay as they are.
DROP VIEW IF EXISTS awa.pending_items;
DROP FUNCTION IF EXISTS awa.items_among(awa.batch_operations, bigint[]);
DROP FUNCTION IF EXISTS awa.is_as_ended(awa.batch_operation_items, timestamptz);
DROP FUNCTION IF EXISTS awa.picked_chunk();
DROP FUNCTION IF EXISTS awa.relocate_alike(bigint[], int[], bigint[], smallint[], text, int);
DROP FUNCTION IF EXISTS awa.refuse_older_leader();

-- The table's name passes to a view, with the grants and the users' own views. Whatever kept
-- referring to the table would miss most items.
DO $$
DECLARE
    items constant regclass := 'awa.batch_operation_items';
    commands text[];
    command text;
    obstacles text;
BEGIN
    SELECT array_agg(DISTINCT format(
               'CREATE OR REPLACE VIEW %s %s AS %s', view.oid::regclass,
               'WITH (' || array_to_string(view.reloptions, ', ') || ')', pg_get_viewdef(view.oid)))
               FILTER (WHERE view.relkind = 'v' AND pg_has_role(view.relowner, 'USAGE')),
           string_agg(DISTINCT coalesce(view.oid::regclass::text, routine.oid::regprocedure::text)
                               || ' depends on table awa.batch_operation_items', E'\n')
               FILTER (WHERE (view.relkind = 'v' AND pg_has_role(view.relowner, 'USAGE'))
                             IS NOT TRUE)
      INTO commands, obstacles
      FROM pg_depend dependent
      LEFT JOIN pg_rewrite rule
        ON dependent.classid = 'pg_rewrite'::regclass AND rule.oid = dependent.objid
      LEFT JOIN pg_class view ON view.oid = rule.ev_class
      LEFT JOIN pg_proc routine
        ON dependent.classid = 'pg_proc'::regclass AND routine.oid = dependent.objid
     WHERE dependent.refclassid = 'pg_class'::regclass AND dependent.refobjid = items
       AND (view.oid <> items OR routine.pronamespace <> 'awa'::regnamespace);
    IF obstacles IS NOT NULL THEN
        RAISE dependent_objects_still_exist USING DETAIL = obstacles;
    END IF;
    commands := commands || ARRAY(
        SELECT format('GRANT SELECT %s ON awa.batch_operation_items TO %s %s', granted.columns,
                      CASE given.grantee WHEN 0 THEN 'PUBLIC' ELSE given.grantee::regrole::text END,
                      CASE WHEN given.is_grantable THEN 'WITH GRANT OPTION' END)
          FROM (SELECT NULL, relacl FROM pg_class WHERE oid = items
                UNION ALL
                SELECT format('(%I)', attname), attacl FROM pg_attribute
                 WHERE attrelid = items AND attnum > 0) granted(columns, acl),
               aclexplode(granted.acl) given
         WHERE given.privilege_type = 'SELECT'
           AND given.grantee <> (SELECT relowner FROM pg_class WHERE oid = items));

    ALTER TABLE awa.batch_operation_items RENAME TO batch_operation_blocks;
    CREATE VIEW awa.batch_operation_items AS SELECT * FROM awa.batch_operation_blocks;
    FOREACH command IN ARRAY commands LOOP
        EXECUTE command;
    END LOOP;
END $$;

ALTER TABLE awa.batch_operation_blocks RENAME COLUMN job_id TO first_id;
ALTER TABLE awa.batch_operation_blocks
    RENAME CONSTRAINT batch_operation_items_pkey TO batch_operation_blocks_pkey;
ALTER TABLE awa.batch_operation_blocks
    RENAME CONSTRAINT batch_operation_items_state_check TO batch_operation_blocks_state_check;
ALTER TABLE awa.batch_operation_blocks
    RENAME CONSTRAINT batch_operation_items_operation_id_fkey
    TO batch_operation_blocks_operation_id_fkey;
ALTER TABLE awa.batch_operation_blocks
    RESET (fillfactor),
    ADD COLUMN offsets            smallint[],
    ADD COLUMN lane_seqs          bigint[],
    ADD COLUMN befores            jsonb[],
    ADD COLUMN found_seqs         bigint[],
    ADD COLUMN found_deferred_ats timestamptz[];

-- An item on its way into a block.
CREATE TYPE awa.new_item AS (
    job_id            bigint,
    state             text,
    reason            text,
    error             text,
    before            jsonb,
    lane_id           int,
    lane_seq          bigint,
    slot              smallint,
    attempt           smallint,
    found_seq         bigint,
    found_deferred_at timestamptz,
    processed_at      timestamptz
);
