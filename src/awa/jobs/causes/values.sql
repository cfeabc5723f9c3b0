-- The parts of causes/groups for each `by`: the `key` of the job j, and the values of the key k.
-- Tags and arguments are read as awa.rule_verdicts does for `per`.

-- name: key_of_column
{column} AS key


-- name: values_of_column
SELECT k.key


-- name: values_of_tags
SELECT DISTINCT unnest(k.key)


-- name: values_of_tag
-- params: name
SELECT substr(t, length(%(name)s::text) + 2) FROM unnest(k.key) t
 WHERE starts_with(t, %(name)s::text || ':') LIMIT 1


-- name: text_key
-- params: short_chars, max_chars
CASE WHEN length(a.text) > %(short_chars)s THEN jsonb_build_array(
    encode(sha256(convert_to(a.text, 'UTF8')), 'base64'), left(a.text, %(max_chars)s),
    length(a.text) > %(max_chars)s) ELSE to_jsonb(a.text) END


-- name: key_of_metadata
-- params: name (context:PATH or meta:PATH), and the parameters of {text_key}
coalesce(
    (SELECT {text_key} FROM (SELECT awa.metadata_text(j.metadata, %(name)s) OFFSET 0) a(text)),
    jsonb_path_query_first(awa.metadata_part(j.metadata, awa.metadata_path(%(name)s)),
                           'strict $ ? (@.type() == "boolean")')) AS key


-- name: key_of_nested_value
-- As key_of_metadata, but it reads no key with a dot, because that key would be hidden.
-- params: name (context:PATH or meta:PATH), and the parameters of {text_key}
coalesce(
    (SELECT {text_key}
       FROM (SELECT awa.list_key(j.metadata #> awa.metadata_path(%(name)s)) OFFSET 0) a(text)),
    jsonb_path_query_first(j.metadata #> awa.metadata_path(%(name)s),
                           'strict $ ? (@.type() == "boolean")')) AS key


-- name: key_of_arg
-- params: name, large (whether to parse large arguments), and the parameters of {text_key}
-- Unlike a rule, a count also tells booleans apart.
CASE WHEN %(large)s OR awa.args_are_small(j.args) THEN coalesce(
    (SELECT {text_key} FROM (SELECT awa.arg_key(j.args, %(name)s) OFFSET 0) a(text)),
    jsonb_path_query_first(awa.readable_args(j.args) #> string_to_array(%(name)s, '.'),
                           'strict $ ? (@.type() == "boolean")')) END AS key


-- name: key_of_release
coalesce(j.runtime_id,
         (SELECT a.runtime_id FROM awa.last_attempt(j.id, j.state, j.attempt, j.errors) a)) AS key


-- name: values_of_release
SELECT awa.release_of(k.key)


-- name: key_of_cause
CASE WHEN j.errors <> '[]'
     THEN ARRAY[j.errors -> -1 ->> 'kind', left(j.errors -> -1 ->> 'error', 300)] END AS key
