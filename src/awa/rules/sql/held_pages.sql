-- Finds the held jobs in a page of a lane, for held_ranges.sql. A *holder* is a rule, or for a rule
-- with values, the rule and one value.

-- Reads the next waiting jobs among some positions, and returns the ranges of the held ones.
-- index: the indexes of awa.unclaimed_among, awa.page_by_holder and awa.holders_digest
-- bound: p_rows rows, times the enforced rules
-- params: the lane; its ranges, of which only the holders matter; the positions; the limit; as for
--         awa.page_by_holder; whether a new flood may add holders
-- returns: the ranges, which include the positions without a job between held jobs; the position of
--          the first held job; the number of other jobs; where to continue, and whether there is
--          nothing more; the holders, and their digest if there are new ones; how many jobs were
--          evaluated
-- A page has a flood if rules hold 250 of its jobs. Holders with a small share are left to the
-- sweep: the sooner a holder is done with its jobs, the sooner it makes all ranges void.
CREATE OR REPLACE FUNCTION awa.read_held(
    p_lane awa.lanes, p_held awa.held_ranges, p_to_read int8multirange, p_rows int,
    p_is_exact boolean, p_may_add boolean,
    OUT ranges int8multirange, OUT first_held bigint, OUT others bigint, OUT next_seq bigint,
    OUT is_last boolean, OUT rules uuid[], OUT keys bigint[], OUT digest text,
    OUT evaluated bigint)
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = on AS $$
DECLARE
    flood_min_jobs constant int := 250;
    holder_min_share constant float8 := 0.01;
    span constant int8multirange := awa.unclaimed_among(p_lane.lane_id, p_to_read);
    other_seqs int8multirange;
    walked bigint;
    added_rules uuid[];
    added_keys bigint[];
BEGIN
    WITH page AS MATERIALIZED (
        SELECT * FROM awa.page_by_holder(p_lane, span, p_rows, p_is_exact)
    ), known AS (
        SELECT * FROM unnest(p_held.rules, p_held.keys) holder(rule_id, value_key)
    ), candidates AS MATERIALIZED (
        SELECT * FROM (SELECT page.rule_id, page.value_key, sum(cardinality(page.seqs)) AS jobs
                         FROM page WHERE p_may_add AND page.rule_id IS NOT NULL
                        GROUP BY 1, 2
                       HAVING sum(cardinality(page.seqs)) >= holder_min_share * max(page.walked)
                       OFFSET 0) holder
         WHERE CASE WHEN (holder.rule_id, holder.value_key) NOT IN (TABLE known)
                    THEN awa.holders_digest(ARRAY[holder.rule_id], ARRAY[holder.value_key],
                                            p_lane.queue) IS NOT NULL
                         AND NOT awa.raises_priority(holder.rule_id, p_lane.queue, p_lane.priority)
               END
    ), added AS MATERIALIZED (
        SELECT candidates.rule_id, candidates.value_key FROM candidates
         WHERE (SELECT sum(jobs) FROM candidates) >= flood_min_jobs
    ), groups AS MATERIALIZED (
        SELECT page.sample, min(page.seqs) AS seqs,
               bool_or((page.rule_id, page.value_key) IN (TABLE known UNION ALL TABLE added))
                   IS TRUE AS is_held
          FROM page GROUP BY page.sample
    )
    SELECT (SELECT coalesce(max(page.walked), 0) FROM page), (SELECT max(page.next_seq) FROM page),
           (SELECT min(groups.seqs[1]) FROM groups WHERE groups.is_held),
           (SELECT count(*) FROM groups),
           (SELECT array_agg(added.rule_id) FROM added),
           (SELECT array_agg(added.value_key) FROM added),
           count(*), coalesce(range_agg(int8range(seq, seq + 1)), '{}')
      INTO walked, next_seq,
           first_held,
           evaluated,
           added_rules,
           added_keys,
           others, other_seqs
      FROM groups, unnest(groups.seqs) seq WHERE NOT groups.is_held;
    is_last := walked < p_rows;
    rules := p_held.rules || added_rules;
    keys := p_held.keys || added_keys;
    IF added_rules IS NOT NULL THEN
        digest := coalesce(awa.holders_digest(rules, keys, p_lane.queue), '');
    END IF;
    -- Other lanes leave gaps between the other jobs, which must not become ranges.
    SELECT coalesce(range_agg(piece), '{}') INTO ranges
      FROM unnest(span * int8multirange(int8range(NULL, next_seq)) - other_seqs) piece
     WHERE upper(piece) > first_held
       AND EXISTS (SELECT FROM awa.lane_rows entry
                    WHERE entry.lane_id = p_lane.lane_id AND entry.unclaimed
                      AND entry.lane_seq >= lower(piece) AND entry.lane_seq < upper(piece)
                    ORDER BY entry.lane_seq OFFSET 0);
END $$;

-- Returns whether a rule gives a lane's jobs a higher priority in their queue. The jobs behind them
-- must not start first.
-- index: rules primary key
CREATE OR REPLACE FUNCTION awa.raises_priority(p_rule uuid, p_queue text, p_priority int)
RETURNS boolean
LANGUAGE sql STABLE
    RETURN EXISTS (SELECT FROM awa.rules rule
                    WHERE rule.id = p_rule AND (rule.spec ->> 'priority')::numeric < p_priority
                      AND coalesce(rule.spec ->> 'queue', p_queue) = p_queue);

-- Reads the next rows of some unclaimed positions, and returns the waiting jobs in groups: a row for
-- each holder that surely matches a group, or one without a rule. Each row also has the number of
-- rows that were read, and the position behind them.
-- index: ready_entries (lane_id, lane_seq), rule_jobs (job_id), the indexes of job_groups.sql and
--        awa.holders_of
-- bound: p_rows rows, times the enforced rules
-- If p_is_exact, each job is a group. The last job of a group is evaluated as its `sample`.
-- Groups without values overlook awa.may_be_spared, until awa.review_front finds those few jobs.
CREATE OR REPLACE FUNCTION awa.page_by_holder(p_lane awa.lanes, p_span int8multirange, p_rows int,
                                              p_is_exact boolean)
RETURNS TABLE (walked bigint, next_seq bigint, sample bigint, seqs bigint[], rule_id uuid,
               value_key bigint)
LANGUAGE plpgsql VOLATILE SET enable_hashjoin = on SET enable_sort = off AS $$
#variable_conflict use_column
DECLARE
    tells_apart boolean := true;
    holds uuid[];
    hold_ends bigint[];
    value_names text[];
    value_kinds text[];
BEGIN
    IF NOT p_is_exact THEN
        SELECT * INTO tells_apart, holds, hold_ends, value_names, value_kinds
          FROM awa.grouping_of(p_lane.queue);
    END IF;
    RETURN QUERY
    WITH paths AS MATERIALIZED (
        SELECT kind, awa.metadata_path(name) AS in_metadata,
               string_to_array(substr(name, length('arg:') + 1), '.') AS in_args
          FROM unnest(value_names, value_kinds) value(name, kind)
    ), entries AS MATERIALIZED (
        SELECT lane_seq, job_id, kind, tags,
               -- A job with a position here is a group of its own.
               CASE WHEN tells_apart OR value_names IS NOT NULL AND is_spared THEN lane_seq
                    -- A job that has entered its lane again may have been let through.
                    WHEN lane_seq <> job_id AND EXISTS (
                         SELECT FROM awa.rule_jobs ruled WHERE ruled.job_id = entry.job_id
                         OFFSET 0) THEN lane_seq END AS alone,
               CASE WHEN NOT tells_apart AND value_names IS NOT NULL THEN ARRAY(
                    SELECT CASE WHEN in_metadata IS NULL
                                THEN awa.argument_text(args, in_args, lane_seq)
                                ELSE awa.metadata_part(metadata, in_metadata)::text END
                      FROM paths WHERE (paths.kind = entry.kind) IS NOT FALSE) END AS value_texts
          FROM awa.lane_page(p_lane.lane_id, p_span, p_rows) entry,
               awa.may_be_spared(job_id, metadata, holds) is_spared
    ), page AS MATERIALIZED (
        SELECT count(*) AS walked, max(lane_seq) + 1 AS next_seq,
               awa.dead_between(p_lane.lane_id, min(lane_seq), max(lane_seq)) AS dead
          FROM entries
    ), groups AS MATERIALIZED (
        SELECT max(lane_seq) AS sample, array_agg(lane_seq) AS seqs
          FROM entries
         WHERE (lane_seq <@ (SELECT dead FROM page)) IS NOT TRUE
         GROUP BY kind, tags, value_texts, width_bucket(job_id, hold_ends), alone
    )
    SELECT page.walked, page.next_seq, groups.sample, groups.seqs, holder.rule_id, holder.value_key
      FROM page
      LEFT JOIN (groups FULL JOIN awa.holders_of(p_lane.lane_id, (
                     SELECT range_agg(int8range(sample, sample + 1)) FROM groups)) holder
                 ON holder.lane_seq = groups.sample) ON true;
END $$;

-- Returns the rules and values that surely match the jobs at some positions. It leaves out a rule
-- that has let the job through, and the rules of an action that has done its work for the job.
-- index: the indexes of awa.rule_verdicts; rule_jobs primary key
-- bound: the given positions, times the enforced rules
-- The key of a rule without values is 0.
CREATE OR REPLACE FUNCTION awa.holders_of(p_lane int, p_seqs int8multirange)
RETURNS TABLE (lane_seq bigint, rule_id uuid, value_key bigint)
LANGUAGE plpgsql VOLATILE AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    WITH matches AS MATERIALIZED (
        SELECT lane_seq, job_id, rule_id, value_key, action, is_done
          FROM awa.rules_to_check(p_lane, p_seqs, NULL) checked,
               awa.rule_verdicts(p_lane, checked.seqs, NULL, checked.rules)
         WHERE verdict
    )
    SELECT lane_seq, rule_id, coalesce(value_key, 0)
      FROM matches
     WHERE (lane_seq, action) NOT IN (SELECT lane_seq, action FROM matches WHERE is_done)
       AND CASE WHEN lane_seq = job_id THEN true
                ELSE NOT EXISTS (SELECT FROM awa.rule_jobs ruled
                                  WHERE ruled.rule_id = matches.rule_id
                                    AND ruled.job_id = matches.job_id
                                    AND ruled.outcome = 'let_through' OFFSET 0) END;
END $$;

-- Returns a digest of these rules, or null unless each of them keeps the jobs of its value from
-- starting in a queue.
-- index: rules and rule_values primary keys, the indexes of awa.is_holding
-- bound: the given rules
-- params: arrays of equal length: rule, and the key of a value (0: the rule has no values)
-- A limit holds new jobs for as long as earlier ones are parked: see awa.exempt_from_limit.
CREATE OR REPLACE FUNCTION awa.holders_digest(p_rules uuid[], p_keys bigint[], p_queue text)
RETURNS text
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN (
        SELECT string_agg(hashtextextended(rule.spec::text || rule.filter::text, 0)::text, ' '
                          ORDER BY holder.no)
          FROM unnest(p_rules, p_keys) WITH ORDINALITY holder(rule_id, value_key, no)
         CROSS JOIN LATERAL (SELECT * FROM awa.active_rules active
                              WHERE active.id = holder.rule_id OFFSET 0) rule
          JOIN awa.rule_actions traits ON traits.action = rule.action
         WHERE CASE WHEN awa.observes(rule.spec) THEN false
                    WHEN traits.is_watched THEN EXISTS (
                        SELECT FROM awa.rule_values tracked
                         WHERE tracked.rule_id = rule.id AND tracked.value_key = holder.value_key
                           AND tracked.state <> 'closed' OFFSET 0)
                    WHEN traits.admits THEN awa.is_holding(
                        rule.id, CASE WHEN rule.spec ? 'per' THEN holder.value_key END, p_queue)
                    ELSE true END
        HAVING count(*) = cardinality(p_rules));
END $$;
