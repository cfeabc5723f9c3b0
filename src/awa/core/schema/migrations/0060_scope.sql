-- These functions get one more parameter. Older programs call only awa.unique_holder, where it has
-- a default.
DROP FUNCTION IF EXISTS
    awa.enqueue_debounced(json, awa.job_options),
    awa.enqueue_one(json, awa.job_options),
    awa.enqueue_unique(json[], awa.job_options[]),
    awa.new_recipe(text, json, jsonb, timestamptz, text),
    awa.unique_holder(text, json, text, jsonb, timestamptz);
