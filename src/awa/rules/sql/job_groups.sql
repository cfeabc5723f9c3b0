-- Which jobs of a lane the rules can't tell apart, for awa.page_by_holder.
--
-- Evaluating a rule costs ten times as much as reading a row. So jobs form a *group* if they have
-- the same kind and tags, and the same *values* wherever a rule reads one with arg:, context: or
-- meta:. Only one job of a group is evaluated.

-- Returns the values that a rule reads, named as in `per`, and a null if it reads anything else
-- than values, the kind and the tags.
CREATE OR REPLACE FUNCTION awa.values_read(p_rule awa.rules) RETURNS SETOF text
LANGUAGE sql STABLE BEGIN ATOMIC
    -- A path with this mark is read in another way: see awa.metadata_verdict.
    SELECT CASE WHEN NOT listed ? '_awa_nested' THEN source.prefix || (listed ->> 'path') END
      FROM (VALUES ('args_in', 'arg:'), ('context_in', 'context:'), ('metadata_in', 'meta:'))
           source(field, prefix)
     CROSS JOIN jsonb_path_query(p_rule.filter -> source.field, '$[*]') listed
    UNION ALL
    SELECT p_rule.spec ->> 'per' WHERE p_rule.spec ->> 'per' !~ '^(kind$|tag:)'
    UNION ALL
    SELECT NULL
     WHERE p_rule.filter - awa.filter_fields('labels')
                         - '{args_in,context_in,metadata_in}'::text[] <> '{}'
        OR p_rule.job_ids IS NOT NULL
        OR NOT p_rule.filter -> 'states' ? 'available';
END;

-- Returns by what the jobs of a queue can be grouped.
-- index: the partial index of rules, rules primary key
-- bound: the enforced rules
-- returns: whether a rule makes groups impossible; the operations with a hold, and the first job id
--          that each of them doesn't cover; arrays of equal length with the values to read, and the
--          kind of job for which to read each (null: any)
CREATE OR REPLACE FUNCTION awa.grouping_of(
    p_queue text, OUT tells_apart boolean, OUT holds uuid[], OUT hold_ends bigint[],
    OUT value_names text[], OUT value_kinds text[])
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    WITH rules AS MATERIALIZED (
        SELECT rule AS whole, rule.id, rule.filter, rule.guards_up_to FROM awa.rules rule
         WHERE rule.id = ANY (ARRAY(SELECT enforced.id FROM awa.enforced_rules enforced))
           AND (p_queue = ANY (rule.queues)) IS NOT FALSE
    ), reads AS (
        SELECT DISTINCT name, selected.kind
          FROM rules, awa.values_read(rules.whole) name, awa.rule_filter(rules.filter) parsed,
               unnest(coalesce(parsed.kinds, ARRAY[parsed.kind])) selected(kind)
    )
    SELECT * INTO holds, hold_ends, tells_apart, value_names, value_kinds
      FROM (SELECT array_agg(id), array_agg(guards_up_to + 1 ORDER BY guards_up_to)
              FROM rules WHERE guards_up_to IS NOT NULL) of_holds,
           (SELECT bool_or(name IS NULL), array_agg(name), array_agg(kind) FROM reads) of_values;
END $$;

-- Returns the JSON text of an argument, which is equal for jobs that a rule treats alike. It never
-- raises an error. Reading large arguments is most of an evaluation, so for them it returns a text
-- that no other position has.
CREATE OR REPLACE FUNCTION awa.argument_text(p_args json, p_path text[], p_seq bigint) RETURNS text
LANGUAGE sql STABLE
    RETURN CASE WHEN pg_column_size(p_args) > 1024 OR pg_column_compression(p_args) IS NOT NULL
                THEN 'at ' || p_seq::text
                -- The operator fails for some escapes, wherever they are.
                WHEN strpos(p_args::text, E'\\u') > 0
                THEN coalesce((awa.readable_args(p_args) #> p_path)::text, 'at ' || p_seq::text)
                ELSE (p_args #> p_path)::text END;

-- Returns whether a rule may spare a job although it matches: a cancel rule spares a compensation,
-- and a hold spares the jobs that its operation has reached.
-- index: batch_operation_blocks primary key
CREATE OR REPLACE FUNCTION awa.may_be_spared(p_job bigint, p_metadata jsonb, p_holds uuid[])
RETURNS SETOF boolean
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT p_metadata ? '_awa_compensates'
           OR p_holds IS NOT NULL AND EXISTS (
               SELECT FROM (SELECT unnest(p_holds)) hold(id), awa.item_of(hold.id, p_job) item
                WHERE item.state <> 'pending' OFFSET 0);
END;
