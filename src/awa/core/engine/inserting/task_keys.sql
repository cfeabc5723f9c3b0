-- name: publish_keys
-- Stores how the tasks of some kinds derive their keys, and which arguments they accept.
-- index: task_keys primary key
-- params: keys (an object with the other columns of each kind)
-- In the order of the key, so that workers that start together can't deadlock.
INSERT INTO awa.task_keys AS t (kind, unique_opts, concurrency_key, args_form, parameters, options)
SELECT k.key, nullif(k.value -> 'unique_opts', 'null'), k.value ->> 'concurrency_key',
       nullif(k.value -> 'args_form', 'null'), k.value ->> 'parameters', k.value ->> 'options'
  FROM jsonb_each(%(keys)s) k ORDER BY k.key
ON CONFLICT (kind) DO UPDATE
   SET unique_opts = excluded.unique_opts, concurrency_key = excluded.concurrency_key,
       args_form = excluded.args_form, parameters = excluded.parameters, options = excluded.options
 WHERE t::text <> excluded::text


-- name: declare_tasks
-- Stores the tasks of a runtime. Tasks of new kinds are in force at once.
-- index: task_declarations, task_keys and runtimes primary keys
-- params: runtime, version, keys (as for publish_keys)
WITH declared AS (
    INSERT INTO awa.task_declarations (kind, version, keys)
    SELECT k.key, %(version)s, k.value FROM jsonb_each(%(keys)s) k ORDER BY k.key
    ON CONFLICT (kind, version) DO UPDATE SET last_declared_at = now()
    RETURNING kind, keys
), added AS (
    INSERT INTO awa.task_keys
    SELECT t.* FROM declared d,
           jsonb_populate_record(NULL::awa.task_keys,
                                 d.keys || jsonb_build_object('kind', d.kind)) t
     ORDER BY d.kind
    ON CONFLICT (kind) DO NOTHING
)
UPDATE awa.runtimes r SET task_version = %(version)s WHERE r.id = %(runtime)s


-- name: may_read_published
-- Returns whether the role may call awa.enqueue_defaults, or null if there is no such function.
SELECT pg_catalog.has_function_privilege(
           pg_catalog.to_regprocedure('awa.enqueue_defaults(pg_catalog.text[])'), 'EXECUTE')
