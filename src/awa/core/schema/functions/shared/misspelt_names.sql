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
