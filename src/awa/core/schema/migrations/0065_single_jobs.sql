-- awa.insert_alike replaces awa.append_job. The others get a parameter, or another result.
DROP FUNCTION IF EXISTS
    awa.append_job(xid8, timestamptz, bigint, bytea, json, awa.job_options),
    awa.take_keys_of_set(bigint[], bytea[], bytea[], text[]),
    awa.take_place(text, bigint, int);
