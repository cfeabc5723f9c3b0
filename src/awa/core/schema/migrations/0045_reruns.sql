-- The search term is:copied looks up each job in the records of the reruns.
CREATE INDEX batch_operations_reruns ON awa.batch_operations (id) WHERE op_kind = 'rerun';
