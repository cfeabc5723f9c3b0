-- name: report_retention
-- Records the retention periods that a runtime sets.
-- params: id, own (a JSON object with the seconds of each period)
UPDATE awa.runtimes r SET retention = %(own)s::jsonb WHERE r.id = %(id)s
