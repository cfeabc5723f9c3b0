-- name: stored_list_keys
-- The values of the stored list {list}, as the keys of an object.
-- index: list_values primary key
-- bound: the list
(SELECT jsonb_object_agg(v.value, true) FROM awa.list_values v WHERE v.list = {list})


-- name: may_mention
-- Selects the stored rows `j` that `anywhere` may match. Each hole tests one text.
-- index: each table's index on job_id or workflow_id
-- bound: the results and records in the range of ids, once
-- params: from_id, before_id (null: all)
{args} OR j.errors -> 0 IS NOT NULL AND {errors} OR {canvas}
OR cardinality(j.tags) > 0 AND {tags} OR j.metadata <> jsonb_build_object() AND {metadata}
OR j.id <@ (SELECT range_agg(int8range(r.job_id, r.job_id + 1))
              FROM (SELECT job_id, doc, bytes FROM awa.job_records
                    UNION ALL SELECT job_id, value, NULL FROM awa.job_results) r
             WHERE r.job_id IS NOT NULL
               AND (%(before_id)s::bigint IS NULL
                    OR r.job_id >= %(from_id)s::bigint AND r.job_id < %(before_id)s::bigint)
               AND ({doc} OR r.bytes IS NOT NULL AND {bytes}))
