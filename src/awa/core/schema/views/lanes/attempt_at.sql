-- What awa.jobs has to know about claimed positions. As functions, they keep their plans whatever
-- the reader's settings are, and don't make PostgreSQL compile the reader's query (JIT). They are
-- STABLE, so they read in its snapshot, and they run as the owner, as a view would. See
-- docs/internals/storage.md#the-jobs-view.

-- The row type of awa.attempt_at. The state is `running`, or the attempt's outcome.
CREATE OR REPLACE VIEW awa.attempt_facts AS
SELECT NULL::text AS state, NULL::timestamptz AS claimed_at, NULL::timestamptz AS closed_at,
       NULL::timestamptz AS deadline_at, NULL::uuid AS runtime_id
 WHERE false;

-- Returns the attempt at a position, or null if it wasn't claimed.
-- index: lane_claims gist (seqs), attempt_closures (lane_id, claim_no)
-- bound: one claim and its closures
CREATE OR REPLACE FUNCTION awa.attempt_at(p_slot smallint, p_seq bigint) RETURNS awa.attempt_facts
LANGUAGE plpgsql STABLE SECURITY DEFINER COST 10
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    attempt awa.attempt_facts;
BEGIN
    SELECT coalesce(x.outcome::text, 'running'), c.claimed_at, x.closed_at, c.deadline_at,
           c.runtime_id INTO attempt
      FROM awa.lane_claims c
      LEFT JOIN LATERAL (
           SELECT k.outcome, k.closed_at FROM awa.attempt_closures k
            WHERE k.slot = p_slot AND k.lane_id = c.lane_id AND k.claim_no = c.claim_no
              AND k.seqs @> p_seq LIMIT 1) x ON true
     WHERE c.slot = p_slot AND c.jobs > 0 AND c.seqs @> p_seq;
    RETURN attempt;
END $$;

-- Returns the code of one position in awa.state_map.
-- index: the indexes of awa.attempt_at
-- bound: one claim and its closures
-- Each call reads awa.ring, so that the session's statistics of that table count the calls.
CREATE OR REPLACE FUNCTION awa.state_at(p_slot smallint, p_seq bigint) RETURNS bigint
LANGUAGE plpgsql STABLE SECURITY DEFINER COST 1 AS $$
BEGIN
    PERFORM FROM awa.ring;
    RETURN CASE (awa.attempt_at(p_slot, p_seq)).state WHEN 'running' THEN 1 WHEN 'completed' THEN 2
                ELSE 0 END;
END $$;

-- Returns the count of awa.state_at's calls up to which a statement that starts now should use it
-- instead of awa.state_map. These calls then take about a tenth of the map's time.
CREATE OR REPLACE FUNCTION awa.last_single_lookup() RETURNS bigint
LANGUAGE plpgsql STABLE SECURITY DEFINER AS $$
DECLARE
    lookups_min constant int := 20;
    bytes_per_lookup constant int := 200000;
BEGIN
    RETURN pg_stat_get_xact_blocks_fetched('awa.ring'::regclass) + lookups_min
        + (SELECT sum(pg_relation_size(i.inhrelid)) FROM pg_inherits i
            WHERE i.inhparent = 'awa.ready_entries'::regclass) / bytes_per_lookup;
END $$;

-- Returns a map with two bits for each position: 1 if its job is running, 2 if it has completed,
-- otherwise 0. Position p is pair p % 32 of the element p / 32 - skipped.
-- bound: the claims and closures of the ring; the newest 67 million positions (16 MB)
-- A position is claimed once and closed once, so the order doesn't matter: a claim or a closure
-- flips the low bit, and a completion flips both.
CREATE OR REPLACE FUNCTION awa.state_map(OUT skipped bigint, OUT words bigint[])
LANGUAGE plpgsql STABLE SECURITY DEFINER SET enable_seqscan = on SET enable_sort = off AS $$
DECLARE
    words_max constant int := 2097152;
    low_bits constant bigint := x'5555555555555555'::bigint;
    last_word bigint;
    word record;
BEGIN
    -- A job's position is at least its id.
    SELECT greatest((SELECT p.last_value FROM awa.job_positions p), max(r.job_id)) / 32,
           min(r.job_id) / 32 - 1
      INTO last_word, skipped FROM awa.ready_entries r;
    skipped := greatest(skipped, last_word - words_max);
    words := array_fill(0::bigint, ARRAY[(last_word - skipped)::int]);
    FOR word IN
        WITH flips AS NOT MATERIALIZED (
            SELECT c.jobs, c.seqs, false AS completes FROM awa.lane_claims c
            UNION ALL
            SELECT x.jobs, x.seqs, x.outcome = 'completed' FROM awa.attempt_closures x
        )
        SELECT w.no, bit_xor(CASE WHEN w.completes THEN w.bits ELSE w.bits & low_bits END) AS bits
          FROM (SELECT s.completes, s.no,
                       (-1::bigint << greatest(s.first - s.no * 32, 0)::int * 2)
                           & ~(-4::bigint << least(s.last - s.no * 32, 31)::int * 2) AS bits
                  FROM (SELECT g.completes, lower(g.run) AS first, upper(g.run) - 1 AS last,
                               generate_series(lower(g.run) / 32, (upper(g.run) - 1) / 32) AS no
                          FROM (SELECT f.completes, unnest(f.seqs) AS run FROM flips f
                                 WHERE f.jobs > 1) g) s
                UNION ALL
                -- Single positions need no ranges, which is faster.
                SELECT f.completes, f.seq / 32, 3::bigint << (f.seq % 32)::int * 2
                  FROM (SELECT completes, lower(seqs) AS seq FROM flips WHERE jobs = 1
                        OFFSET 0) f) w
         GROUP BY w.no
    LOOP
        CONTINUE WHEN word.no <= skipped OR word.no > last_word;
        words[word.no - skipped] := word.bits;
    END LOOP;
END $$;
