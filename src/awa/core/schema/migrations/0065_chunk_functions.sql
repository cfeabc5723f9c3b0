-- Only other functions and the runner of operations called these.
DROP FUNCTION IF EXISTS awa.positions_by_item(bigint[], bigint[], bigint[]);
DROP FUNCTION IF EXISTS awa.rerun_results(bigint[], bigint[], bigint[], int[], smallint, bigint[],
                                          bigint[]);
DROP FUNCTION IF EXISTS awa.key_conflicts(bigint[], bigint[]);
