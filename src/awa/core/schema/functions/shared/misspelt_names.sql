-- Finds an excluded kind or queue that is probably misspelt, so that a change would reach the jobs
-- that it was to spare. core/query/advising/misspelt.py checks the changes of other interfaces.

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
-- tell the members of a family apart, as in mail_eu and mail_us, so they must be the same.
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
           AND (only_typed.letters = only_meant.letters
                OR greatest(length(only_typed.letters), length(only_meant.letters)) >= 4
                   AND translate(only_typed.letters, 'abcdefghijklmnopqrstuvwxyz', '')
                       = translate(only_meant.letters, 'abcdefghijklmnopqrstuvwxyz', '')
                   AND EXISTS (SELECT awa.without_letters(only_typed.letters)
                               INTERSECT SELECT awa.without_letters(only_meant.letters))));
END;

-- Returns whether a filter allows a job's names, priority and tags. Its other fields aren't tested,
-- and neither is an argument that is null. The result is a set, so that the function is inlined.
CREATE OR REPLACE FUNCTION awa.allows_labels(p_filter jsonb, p_kind text, p_queue text,
                                             p_priority int, p_tags text[]) RETURNS SETOF boolean
LANGUAGE sql IMMUTABLE BEGIN ATOMIC
    SELECT (p_filter -> 'kind' ? p_kind AND p_filter -> 'kinds' ? p_kind
            AND starts_with(p_kind, p_filter ->> 'kind_prefix')
            AND p_filter -> 'queue' ? p_queue AND p_filter -> 'queues' ? p_queue
            AND p_filter ->> 'priority' = p_priority::text
            AND p_filter -> 'tag' ?| p_tags AND p_filter -> 'tags_any' ?| p_tags
            AND p_filter -> 'tags_all' <@ to_jsonb(p_tags)
            AND NOT p_filter -> 'tags_none' ?| p_tags
            AND NOT EXISTS (
                SELECT FROM jsonb_path_query(p_filter, '$.exclude[*]') excluded
                 WHERE coalesce(excluded -> 'kind', excluded -> 'kinds') ? p_kind
                    OR starts_with(p_kind, excluded ->> 'kind_prefix')
                    OR coalesce(excluded -> 'queue', excluded -> 'queues') ? p_queue))
           IS NOT FALSE;
END;

-- Returns the first ten of the kinds and queues that a filter excludes and Awa has never seen.
-- bound: the whole store for each of them; other names end the search at their first occurrence
CREATE OR REPLACE FUNCTION awa.unseen_exclusions(p_filter jsonb)
RETURNS TABLE (noun text, name text)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT rtrim(field, 's'), typed #>> '{}'
      FROM unnest('{kind,kinds,queue,queues}'::text[]) field,
           jsonb_path_query(p_filter, '$.exclude[*]') excluded,
           jsonb_path_query(excluded -> field, '$[*]') typed
     WHERE NOT EXISTS (SELECT FROM awa.seen_names() seen
                        WHERE seen.noun = rtrim(field, 's') AND seen.name = typed #>> '{}' OFFSET 0)
     LIMIT 10;
END;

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
-- bound: the whole store, if the filter excludes a name that no worker has
CREATE OR REPLACE FUNCTION awa.refuse_misspelt_exclusion(p_filter jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    suspect record;
BEGIN
    IF NOT p_filter ? 'exclude' THEN RETURN; END IF;
    PERFORM awa.begin_ring_read();
    FOR suspect IN SELECT unseen.noun, unseen.name, meant
                     FROM awa.unseen_exclusions(p_filter) unseen,
                          awa.similar_names(unseen.noun, unseen.name) meant LOOP
        CONTINUE WHEN NOT EXISTS (
            SELECT FROM awa.jobs job,
                        awa.allows_labels(p_filter, job.kind, job.queue, job.priority, job.tags) ok
             WHERE CASE suspect.noun WHEN 'kind' THEN job.kind ELSE job.queue END = suspect.meant
               AND ok);
        RAISE EXCEPTION 'Awa has never seen the excluded % %, but the filter selects the similar %',
            suspect.noun, quote_literal(suspect.name), quote_literal(suspect.meant)
            USING ERRCODE = '22023', COLUMN = 'filter', HINT = format(
                'To spare those jobs, exclude %s instead. To include them, remove the exclusion.',
                json_build_object(suspect.noun, suspect.meant));
    END LOOP;
    -- Rolling the block back releases its locks.
    RAISE EXCEPTION 'release the locks' USING ERRCODE = 'AW003';
EXCEPTION WHEN SQLSTATE 'AW003' THEN
    RETURN;
END $$;
