-- Limits report when their rate has room again, and check all their values in one statement.
DROP FUNCTION IF EXISTS
    awa.awaits_quota(uuid, jsonb, bigint, text, text[]),
    awa.live_reservations(uuid, bigint),
    awa.reservations_for_claim(uuid, bigint, text, text[]),
    awa.rooms_in_limit(uuid, jsonb, bigint[]),
    awa.used_in_period(uuid, jsonb, bigint),
    awa.value_starts_so_far(uuid, bigint, timestamptz);
