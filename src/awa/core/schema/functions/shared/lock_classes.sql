-- The classes of Awa's advisory locks: each function returns the first key of one. Programs of
-- different releases share the locks, so the numbers never change. Statements that may run before
-- `awa migrate` can't call these functions, and contain the number.

-- Held by a migration, and while a database joins a fleet.
CREATE OR REPLACE FUNCTION awa.migration_lock() RETURNS int LANGUAGE sql IMMUTABLE RETURN 4711;
-- Held by the transaction that moves the cursor of a lane.
CREATE OR REPLACE FUNCTION awa.lane_lock() RETURNS int LANGUAGE sql IMMUTABLE RETURN 4712;
-- Shared by the listeners of a queue's idle workers.
CREATE OR REPLACE FUNCTION awa.idle_lock() RETURNS int LANGUAGE sql IMMUTABLE RETURN 4713;
-- Held by a test, to stop another session at a pause point.
CREATE OR REPLACE FUNCTION awa.pause_point_lock() RETURNS int LANGUAGE sql IMMUTABLE RETURN 4714;
-- The barrier of awa.lock_gate that maintenance tasks share, and that the next leader takes alone.
CREATE OR REPLACE FUNCTION awa.maintenance_lock() RETURNS int LANGUAGE sql IMMUTABLE RETURN 4715;
-- Shared by the listeners that take turns in the line of idle workers.
CREATE OR REPLACE FUNCTION awa.line_lock() RETURNS int LANGUAGE sql IMMUTABLE RETURN 4716;
-- Held by a claim from a queue that has a limit.
CREATE OR REPLACE FUNCTION awa.queue_limit_lock() RETURNS int LANGUAGE sql IMMUTABLE RETURN 4717;
-- Held while a job takes a permit of its concurrency key.
CREATE OR REPLACE FUNCTION awa.key_place_lock() RETURNS int LANGUAGE sql IMMUTABLE RETURN 4718;
-- The barrier of awa.lock_gate that the steps of operations share, and that a freeze takes alone.
CREATE OR REPLACE FUNCTION awa.operations_lock() RETURNS int LANGUAGE sql IMMUTABLE RETURN 4719;
-- Shared by the transactions of one worker, so that the leader can find them if the worker freezes.
CREATE OR REPLACE FUNCTION awa.runtime_lock() RETURNS int LANGUAGE sql IMMUTABLE RETURN 4720;
-- Shared by the listeners of clients that wait for a job's end.
CREATE OR REPLACE FUNCTION awa.awaited_lock() RETURNS int LANGUAGE sql IMMUTABLE RETURN 4721;
-- Held while a queue's turn lane is created.
CREATE OR REPLACE FUNCTION awa.turn_lane_lock() RETURNS int LANGUAGE sql IMMUTABLE RETURN 4731;
-- Held while rules are declared, or follow their declarations.
CREATE OR REPLACE FUNCTION awa.declaration_lock() RETURNS int LANGUAGE sql IMMUTABLE RETURN 4732;
