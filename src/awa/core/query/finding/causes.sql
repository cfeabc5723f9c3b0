-- name: groups_by_cause
-- Counts the {matches} by cause. Their `key` has the kind and the message of the last error.
-- `messages` has the most frequent ones of each cause, with their jobs and their rows.
-- bound: the bound of {matches}; returns groups_max + 1 rows with messages_max messages each, or
--        with short_chars of one message once the others have max_bytes in all
-- params: groups_max, messages_max, short_chars, max_bytes, and the parameters of {matches}
-- Normalising is slow, so messages that differ only in their digits are normalised once.
WITH messages AS MATERIALIZED (
    SELECT concat_ws(': ', m.key[1], m.key[2]) AS message, sum(m.weight) AS jobs, count(*) AS hits,
           CASE WHEN m.key IS NOT NULL THEN jsonb_build_object('kind', m.key[1], 'error',
                translate(m.key[2], '123456789', '000000000')) END AS error
      FROM ({matches}) m GROUP BY m.key
), causes AS MATERIALIZED (
    SELECT m.error, awa.error_fingerprint(m.error) AS value
      FROM messages m WHERE m.error IS NOT NULL GROUP BY m.error
), ranked AS (
    SELECT c.value, m.message, m.jobs, m.hits, row_number() OVER (
               PARTITION BY c.value ORDER BY m.jobs DESC, hashtext(m.message)) AS place
      FROM messages m LEFT JOIN causes c USING (error)
), sized AS (
    SELECT r.*, sum(octet_length(r.message)) OVER (ORDER BY r.place, r.jobs DESC
                    ROWS UNBOUNDED PRECEDING) <= %(max_bytes)s AS fits
      FROM ranked r
)
SELECT s.value, sum(s.jobs)::bigint AS jobs, NULL AS job_id,
       json_agg(json_build_array(
           CASE WHEN s.fits THEN s.message ELSE left(s.message, %(short_chars)s) END, s.jobs, s.hits)
           ORDER BY s.place) FILTER (WHERE s.place = 1 OR s.fits AND s.place <= %(messages_max)s)
           AS messages,
       (sum(sum(s.jobs)) OVER ())::bigint AS population,
       (sum(sum(s.hits)) OVER ())::bigint AS sampled
  FROM sized s GROUP BY s.value LIMIT %(groups_max)s + 1
