-- See rules/sql/hold_terms.sql. A rule without a term is evaluated for every job.
ALTER TABLE awa.rules ADD COLUMN term_name text, ADD COLUMN term_hashes bigint[];
