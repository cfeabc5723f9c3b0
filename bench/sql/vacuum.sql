-- Do now what autovacuum would do during a measurement.
vacuum analyze
