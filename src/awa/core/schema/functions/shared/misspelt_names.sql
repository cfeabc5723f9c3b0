-- Finds an excluded name or value that is probably misspelt, so that a change would reach the jobs
-- that it was to spare. core/query/advising/misspelt.py checks the changes of other interfaces.
--
-- A *noun* says what is excluded, as a search does: kind, queue, tag, key, release, dlq, awaits,
-- arg:PATH, context:PATH or meta:PATH. Kinds and queues are also known before they have jobs.

-- Returns the kinds and queues of all workers, schedules, statistics and jobs, with repetitions.
-- bound: the whole store, because kinds have no index; the small tables come first
CREATE OR REPLACE FUNCTION awa.seen_names() RETURNS TABLE (noun text, name text)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT 'kind', kind FROM awa.runtimes worker, unnest(worker.kinds) kind
    UNION ALL SELECT 'queue', queue FROM awa.runtimes worker, jsonb_object_keys(worker.queues) queue
    UNION ALL SELECT 'kind', schedule.options ->> 'kind' FROM awa.cron_jobs schedule
    UNION ALL SELECT 'queue', schedule.options ->> 'queue' FROM awa.cron_jobs schedule
    UNION ALL SELECT total.scope, total.name FROM awa.activity_totals total
    UNION ALL SELECT 'queue', setting.queue FROM awa.queue_meta setting
    UNION ALL SELECT 'queue', lane.queue FROM awa.lanes lane
    UNION ALL SELECT 'queue', deferred.queue FROM awa.deferred_jobs deferred
    UNION ALL SELECT 'queue', finished.queue FROM awa.finished_jobs finished
    UNION ALL SELECT 'kind', entry.kind FROM awa.ready_entries entry
    UNION ALL SELECT 'kind', deferred.kind FROM awa.deferred_jobs deferred
    UNION ALL SELECT 'kind', finished.kind FROM awa.finished_jobs finished;
END;

-- Returns the words and numbers of a name in lower case: {send, mail, 2} for SendMail2.
CREATE OR REPLACE FUNCTION awa.name_words(p_name text) RETURNS text[]
LANGUAGE sql IMMUTABLE BEGIN ATOMIC
    SELECT ARRAY(SELECT word[1] FROM regexp_matches(
        lower(regexp_replace(p_name, '([a-z])([A-Z])', E'\\1_\\2', 'g')),
        '[0-9]+|[^0-9[:punct:][:space:]]+', 'g') word);
END;

-- Returns a text without up to one of its letters, or up to two if it is long. Two texts that
-- differ by so many typing errors have a result in common.
CREATE OR REPLACE FUNCTION awa.without_letters(p_text text) RETURNS SETOF text
LANGUAGE sql IMMUTABLE BEGIN ATOMIC
    SELECT overlay(overlay(p_text PLACING '' FROM later FOR 1) PLACING '' FROM earlier FOR 1)
      FROM generate_series(1, length(p_text) + 1) earlier,
           generate_series(CASE WHEN length(p_text) BETWEEN 8 AND 30 THEN earlier
                                ELSE length(p_text) + 1 END, length(p_text) + 1) later;
END;

-- Returns whether somebody who typed a name may have meant another one. They may differ in case,
-- punctuation, the order of words, a leading module, and a typing error. Short words and numbers
-- tell the members of a family apart, as in mail_eu and tenant:41, so they must be the same.
CREATE OR REPLACE FUNCTION awa.is_similar_name(p_typed text, p_name text) RETURNS boolean
LANGUAGE sql IMMUTABLE BEGIN ATOMIC
    SELECT EXISTS (
        SELECT FROM (VALUES (p_name), (substring(p_name FROM '[^.]*$')),
                            (right(p_name, length(p_typed)))) ending(name),
                    awa.name_words(p_typed) typed, awa.name_words(ending.name) meant,
                    LATERAL (SELECT coalesce(string_agg(word, ''), '') FROM unnest(typed) word
                              WHERE word <> ALL (meant)) only_typed(letters),
                    LATERAL (SELECT coalesce(string_agg(word, ''), '') FROM unnest(meant) word
                              WHERE word <> ALL (typed)) only_meant(letters)
         WHERE right('.' || p_name, length(ending.name) + 1) = '.' || ending.name
           AND p_typed ~ '[^0-9[:punct:][:space:]]'
           AND regexp_replace(p_typed, '[^0-9]', '', 'g')
               = regexp_replace(ending.name, '[^0-9]', '', 'g')
           AND (only_typed.letters = only_meant.letters
                OR greatest(length(only_typed.letters), length(only_meant.letters)) >= 4
                   AND translate(only_typed.letters, 'abcdefghijklmnopqrstuvwxyz', '')
                       = translate(only_meant.letters, 'abcdefghijklmnopqrstuvwxyz', '')
                   AND EXISTS (SELECT awa.without_letters(only_typed.letters)
                               INTERSECT SELECT awa.without_letters(only_meant.letters))));
END;

-- Returns whether a filter allows a job's names, priority and tags. Its other fields aren't tested,
-- and neither is an argument that is null. The result is a set, so that the function is inlined,
-- and each condition stands alone, so that one on the queue can skip whole lanes.
CREATE OR REPLACE FUNCTION awa.allows_labels(p_filter jsonb, p_kind text, p_queue text,
                                             p_priority int, p_tags text[]) RETURNS SETOF boolean
LANGUAGE sql IMMUTABLE BEGIN ATOMIC
    SELECT (p_filter -> 'kind' ? p_kind AND p_filter -> 'kinds' ? p_kind
            AND starts_with(p_kind, p_filter ->> 'kind_prefix')) IS NOT FALSE
       AND (p_filter -> 'queue' ? p_queue AND p_filter -> 'queues' ? p_queue) IS NOT FALSE
       AND (p_filter ->> 'priority' = p_priority::text
            AND p_filter -> 'tag' ?| p_tags AND p_filter -> 'tags_any' ?| p_tags
            AND p_filter -> 'tags_all' <@ to_jsonb(p_tags)
            AND NOT p_filter -> 'tags_none' ?| p_tags) IS NOT FALSE
       AND NOT EXISTS (SELECT FROM jsonb_path_query(p_filter, '$.exclude[*]') excluded
                        WHERE coalesce(excluded -> 'kind', excluded -> 'kinds') ? p_kind
                           OR starts_with(p_kind, excluded ->> 'kind_prefix')
                           OR coalesce(excluded -> 'queue', excluded -> 'queues') ? p_queue);
END;

-- Returns the values that jobs have for a noun other than kind and queue. It is inlined. A job
-- without a value gives null, so that a LIMIT bounds the jobs that are read.
CREATE OR REPLACE FUNCTION awa.stored_values(p_noun text) RETURNS TABLE (job_id bigint, name text)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT job.job_id, unnest(CASE split_part(p_noun, ':', 1)
               WHEN 'tag' THEN job.tags || NULL::text
               WHEN 'key' THEN ARRAY[job.concurrency_key]
               WHEN 'awaits' THEN ARRAY(SELECT signal #>> '{}' FROM jsonb_path_query(
                   job.metadata, '$._awa_awaits.signals[*]') signal) || NULL::text
               -- Only escapes can make #>> raise an error, and it is much faster than the function.
               WHEN 'arg' THEN ARRAY[CASE
                   WHEN NOT awa.args_are_small(job.args) THEN NULL
                   WHEN strpos(job.args::text, chr(92)) > 0
                   THEN awa.listed_key(job.args, substr(p_noun, 5))
                   ELSE job.args #>> string_to_array(substr(p_noun, 5), '.') END]
               ELSE ARRAY[awa.metadata_key(job.metadata, awa.metadata_path(p_noun))] END)
      FROM (SELECT job_id, tags, concurrency_key, metadata, args FROM awa.deferred_jobs
            UNION ALL SELECT job_id, tags, concurrency_key, metadata, args FROM awa.finished_jobs
            UNION ALL SELECT job_id, tags, concurrency_key, metadata, args FROM awa.ready_entries
           ) job
     WHERE p_noun NOT IN ('dlq', 'release')
    UNION ALL
    SELECT letter.job_id, letter.reason FROM awa.dlq_entries letter WHERE p_noun = 'dlq'
    UNION ALL
    SELECT attempt.job_id, worker.release
      FROM (SELECT job_id, runtime_id FROM awa.job_claims
            UNION ALL SELECT job_id, runtime_id FROM awa.finished_jobs) attempt
      JOIN awa.known_runtimes worker ON worker.id = attempt.runtime_id
     WHERE p_noun = 'release';
END;

-- Returns the texts that a filter excludes. It leaves out a path whose dots must mean nesting,
-- because awa.stored_values could read a hidden value for it.
CREATE OR REPLACE FUNCTION awa.excluded_names(p_filter jsonb) RETURNS TABLE (noun text, name text)
LANGUAGE sql IMMUTABLE BEGIN ATOMIC
    SELECT DISTINCT term.noun, typed #>> '{}'
      FROM (SELECT 'tag', p_filter -> 'tags_none'
            UNION ALL
            SELECT field.noun || coalesce(':' || (excluded -> field.name ->> 'path'), ''),
                   coalesce(excluded -> field.name -> 'values', excluded -> field.name)
              FROM jsonb_path_query(p_filter, '$.exclude[*]') excluded,
                   (VALUES ('kind', 'kind'), ('kinds', 'kind'), ('queue', 'queue'),
                           ('queues', 'queue'), ('concurrency_key', 'key'),
                           ('concurrency_keys', 'key'), ('release', 'release'),
                           ('dlq_reason', 'dlq'), ('awaits', 'awaits'), ('args_in', 'arg'),
                           ('context_in', 'context'), ('metadata_in', 'meta')) field(name, noun)
             WHERE excluded -> field.name -> '_awa_nested' IS NULL
            UNION ALL
            SELECT 'arg:' || (argument ->> 'key'), argument -> 'value'
              FROM jsonb_path_query(p_filter, '$.exclude[*].args_contains.keyvalue()',
                                    silent => true) argument
             WHERE jsonb_typeof(argument -> 'value') = 'string'
               AND strpos(argument ->> 'key', '.') = 0) term(noun, names),
           jsonb_path_query(term.names, '$[*] ? (@.type() == "string")') typed;
END;

-- Returns those of some values that no job has, among so many stored values (null: all).
-- bound: the search ends when it has seen the values
CREATE OR REPLACE FUNCTION awa.unseen_values(p_noun text, p_typed text[], p_max_values int)
RETURNS text[]
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    -- A FOR loop fetches ahead, so it would read on after the only job with a value.
    seen_values NO SCROLL CURSOR FOR
        SELECT seen.name FROM (SELECT name FROM awa.stored_values(p_noun) LIMIT p_max_values) seen
         WHERE seen.name = ANY (p_typed);
    unseen text[] := p_typed;
    name_seen text;
BEGIN
    OPEN seen_values;
    WHILE unseen <> '{}' LOOP
        FETCH seen_values INTO name_seen;
        EXIT WHEN NOT FOUND;
        unseen := array_remove(unseen, name_seen);
    END LOOP;
    CLOSE seen_values;
    RETURN unseen;
END $$;

-- Returns the names that a filter excludes and that may be misspelt: ten kinds and queues that Awa
-- has never seen, and 1,000 values of each other noun, apart from numbers and the common values.
-- bound: the whole store for each such kind and queue; 1,000 stored values for each other noun
CREATE OR REPLACE FUNCTION awa.unseen_exclusions(p_filter jsonb)
RETURNS TABLE (noun text, name text)
LANGUAGE sql STABLE BEGIN ATOMIC
    (SELECT typed.* FROM awa.excluded_names(p_filter) typed
      WHERE typed.noun IN ('kind', 'queue')
        AND NOT EXISTS (SELECT FROM awa.seen_names() seen
                         WHERE seen.noun = typed.noun AND seen.name = typed.name OFFSET 0)
      LIMIT 10)
    UNION ALL
    SELECT typed.noun, unnest(awa.unseen_values(typed.noun, (array_agg(typed.name))[:1000], 1000))
      FROM awa.excluded_names(p_filter) typed
     WHERE typed.noun NOT IN ('kind', 'queue') AND typed.name ~ '[^0-9[:punct:][:space:]]'
       AND length(typed.name) <= 200
     GROUP BY typed.noun;
END;

-- Returns the values of some jobs that somebody who typed others may have meant, each with a job.
-- Unlike kinds and queues, right values can be unseen, and are often other words that look alike.
-- So apart from case and punctuation, only one letter may be missing, extra or swapped.
-- index: primary keys, ready_entries (job_id)
-- bound: the given jobs; for more than 2,000, the stored rows between the first and the last
CREATE OR REPLACE FUNCTION awa.similar_values(p_noun text, p_typed text[], p_ids int8multirange)
RETURNS TABLE (typed text, name text, job_id bigint)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    few constant bigint[] := ARRAY(SELECT generate_series(lower(span), upper(span) - 1)
                                     FROM unnest(p_ids) span LIMIT 2001);
BEGIN
    RETURN QUERY
    SELECT pair.* FROM (
        SELECT DISTINCT given, known.name, known.job_id
          FROM unnest(p_typed) given, array_to_string(awa.name_words(given), '') letters,
               generate_series(0, length(letters)) place,
               left(letters, place) head, substr(letters, place + 1) tail,
               LATERAL (VALUES (head || substr(tail, 2)),
                               (head || reverse(left(tail, 2)) || substr(tail, 3))
                        UNION ALL SELECT head || chr(code) || tail
                                    FROM generate_series(ascii('a'), ascii('z')) code) slip(meant),
               (SELECT seen.name, min(seen.job_id) AS job_id FROM awa.stored_values(p_noun) seen
                 WHERE CASE WHEN cardinality(few) <= 2000 THEN seen.job_id = ANY (few)
                            ELSE seen.job_id BETWEEN lower(p_ids) AND upper(p_ids)
                                 AND seen.job_id <@ p_ids END
                   AND length(seen.name) <= 200 GROUP BY seen.name) known
         WHERE slip.meant = regexp_replace(lower(known.name), '[[:punct:][:space:]]', '', 'g')
           -- An argument that is an array or an object is no value, and may contain secrets.
           AND NOT (p_noun ^@ 'arg:' AND left(known.name, 1) IN ('[', '{')) OFFSET 0) pair
     WHERE awa.is_similar_name(pair.given, pair.name);
END $$;

-- Returns the kinds or the queues that somebody who typed a name may have meant.
-- bound: the whole store
CREATE OR REPLACE FUNCTION awa.similar_names(p_noun text, p_typed text) RETURNS SETOF text
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT known.name
      FROM (SELECT DISTINCT seen.name FROM awa.seen_names() seen
             WHERE seen.noun = p_noun OFFSET 0) known
     WHERE awa.is_similar_name(p_typed, known.name) ORDER BY known.name;
END;

-- Raises an error if a filter excludes a name that Awa has never seen, while it allows the labels
-- of a job with a similar name. Keeps no lock.
-- bound: the whole store, if the filter excludes a kind or queue that no worker has, or a value
--        that is similar to one of the first 10,000 jobs whose labels and states it allows
CREATE OR REPLACE FUNCTION awa.refuse_misspelt_exclusion(p_filter jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    unseen record;
    meant record;
    ids int8multirange;
    if_right constant text := 'If the exclusion is right, add "near_matches": "ignore".';
BEGIN
    IF NOT p_filter ?| '{exclude,tags_none}' OR p_filter @> '{"near_matches": "ignore"}' THEN
        RETURN;
    END IF;
    PERFORM awa.begin_ring_read();
    FOR unseen IN SELECT typed.noun, array_agg(typed.name) AS names
                    FROM awa.unseen_exclusions(p_filter) typed GROUP BY typed.noun LOOP
        FOR meant IN SELECT typed, name FROM unnest(unseen.names) typed,
                                             awa.similar_names(unseen.noun, typed) name
                      WHERE unseen.noun IN ('kind', 'queue') LOOP
            CONTINUE WHEN NOT EXISTS (
                SELECT FROM awa.jobs job,
                       awa.allows_labels(p_filter, job.kind, job.queue, job.priority, job.tags) ok
                 WHERE CASE unseen.noun WHEN 'kind' THEN job.kind ELSE job.queue END = meant.name
                   AND ok);
            RAISE EXCEPTION 'Awa has never seen the excluded % %, but the filter selects the '
                'similar %', unseen.noun, quote_literal(meant.typed), quote_literal(meant.name)
                USING ERRCODE = '22023', COLUMN = 'filter', HINT = format(
                    'To spare those jobs, exclude %s instead. %s',
                    json_build_object(unseen.noun, meant.name), if_right);
        END LOOP;
        CONTINUE WHEN unseen.noun IN ('kind', 'queue');
        SELECT range_agg(int8range(allowed.id, allowed.id + 1)) INTO ids
          FROM (SELECT job.id FROM awa.jobs job,
                       awa.allows_labels(p_filter, job.kind, job.queue, job.priority, job.tags) ok
                 WHERE ok AND (p_filter -> 'state' ? job.state AND p_filter -> 'states' ? job.state)
                              IS NOT FALSE LIMIT 10000) allowed;
        WITH pairs AS (
            SELECT * FROM awa.similar_values(unseen.noun, unseen.names, ids) pair
             WHERE (unseen.noun, pair.name) NOT IN (SELECT * FROM awa.excluded_names(p_filter)))
        SELECT pairs.job_id INTO meant FROM pairs WHERE pairs.typed IN (
            SELECT unnest(awa.unseen_values(unseen.noun, ARRAY(SELECT typed FROM pairs), NULL)));
        CONTINUE WHEN NOT FOUND;
        -- Values may be secret, so the error names the job.
        RAISE EXCEPTION 'Awa has never seen a value that the filter excludes for %, but it selects '
            'job %, which has a similar one', unseen.noun, meant.job_id
            USING ERRCODE = '22023', COLUMN = 'filter',
            HINT = 'To spare such jobs, exclude their value instead. ' || if_right;
    END LOOP;
    -- Rolling the block back releases its locks.
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN;
END $$;
