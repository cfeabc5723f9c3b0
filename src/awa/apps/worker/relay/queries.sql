-- name: touch_runtime
-- Locks a runtime's row, so that the commit has to wait for the disk. With null, it doesn't wait.
-- index: runtimes primary key
-- params: runtime (or null)
SELECT FROM awa.runtimes WHERE id = %(runtime)s::uuid FOR KEY SHARE SKIP LOCKED
