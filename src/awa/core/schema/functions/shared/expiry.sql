-- Functions for the option `expires`, which is the metadata key _awa_expires. Workers cancel
-- expired jobs (apps/worker/attempts/expiry.py). A job counts as expired here only if no worker would start
-- it.

-- Returns whether a job continues its work after a callback, or after a wait of its workflow.
CREATE OR REPLACE FUNCTION awa.continues_work(p_metadata jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN (p_metadata ?| '{_awa_callback,_awa_awaits}') IS TRUE;

-- Returns whether a job's next attempt goes on with work that has begun, so that it can't expire.
CREATE OR REPLACE FUNCTION awa.outlives_expiry(p_metadata jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE
    RETURN awa.continues_work(p_metadata) OR awa.continues_after_shutdown(p_metadata);

-- Returns the time that a text names, or null unless it is in ISO 8601 with a UTC offset.
CREATE OR REPLACE FUNCTION awa.iso_time(p_text text) RETURNS timestamptz
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE WHEN p_text ~ '^[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9:.]+(Z|[+-][0-9:]+)$'
                THEN p_text::timestamptz END;
EXCEPTION WHEN data_exception THEN  -- the worker fails such a job, and names the value
    RETURN NULL;
END $$;

-- Returns the time from which a relative limit counts: a job's enqueue, or the turn of a child in a
-- window. Null while the child waits for its turn.
CREATE OR REPLACE FUNCTION awa.expiry_start(p_metadata jsonb, p_created_at timestamptz)
RETURNS timestamptz
LANGUAGE sql STABLE
    RETURN CASE WHEN p_metadata ? '_awa_turn' THEN awa.iso_time(p_metadata #>> '{_awa_turn,at}')
                ELSE p_created_at END;

-- Returns whether it is too late to start a job at this time.
CREATE OR REPLACE FUNCTION awa.is_expired(p_metadata jsonb, p_created_at timestamptz,
                                          p_at timestamptz) RETURNS boolean
LANGUAGE sql STABLE
    RETURN CASE jsonb_typeof(p_metadata -> '_awa_expires')
           WHEN 'number' THEN (p_metadata -> '_awa_expires')::numeric
                              <= extract(epoch FROM p_at)
                                 - extract(epoch FROM awa.expiry_start(p_metadata, p_created_at))
           WHEN 'string' THEN awa.iso_time(p_metadata ->> '_awa_expires') <= p_at END IS TRUE
       AND NOT awa.outlives_expiry(p_metadata);

-- Returns a job's metadata with another limit, or without one if that is JSON's null.
CREATE OR REPLACE FUNCTION awa.with_expiry(p_metadata jsonb, p_limit jsonb) RETURNS jsonb
LANGUAGE sql STABLE
    RETURN CASE WHEN p_limit IS NULL THEN p_metadata
                WHEN p_limit = 'null' THEN nullif(p_metadata - '_awa_expires', '{}')
                ELSE coalesce(p_metadata, '{}') || jsonb_build_object('_awa_expires', p_limit) END;

-- Counts the expired jobs at these positions. They never start, so they use up no rate.
-- index: ready_entries (lane_id, lane_seq)
-- bound: the given positions
CREATE OR REPLACE FUNCTION awa.count_expired(p_lane int, p_seqs int8multirange, p_at timestamptz)
RETURNS int
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    RETURN (SELECT count(*) FROM unnest(p_seqs) g
             CROSS JOIN LATERAL (SELECT e.metadata, e.created_at FROM awa.ready_entries e
                                  WHERE e.lane_id = p_lane AND e.lane_seq >= lower(g)
                                    AND e.lane_seq < upper(g) ORDER BY e.lane_seq OFFSET 0) r
             WHERE awa.is_expired(r.metadata, r.created_at, p_at));
END $$;
