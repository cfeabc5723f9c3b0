-- concurrently
-- The diagnosis names the rules that can't be evaluated.
CREATE INDEX rule_jobs_unevaluated ON awa.rule_jobs (rule_id, at) WHERE problem = 'unevaluated';
