-- Compress with lz4 in all later sessions of the database for measurements.
alter database bench set default_toast_compression = lz4
