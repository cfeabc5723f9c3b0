-- name: is_unchecked
-- Selects jobs `j` that match the {rest} of a {filter}, whose conditions on arguments can't decide.
CASE WHEN ({rest}) IS NOT TRUE THEN false
     WHEN {unsure} THEN ({filter}) IS NOT TRUE ELSE false END


-- name: is_unsure
-- Selects jobs `j` whose arguments can't be read, or for which the predicate {path} can't decide.
-- The call costs ten times as much as {may_be_unreadable}, which rules out most jobs.
CASE WHEN {path}::text IS NOT NULL OR {may_be_unreadable}
     THEN awa.args_are_unchecked(j.args, awa.json_predicate({path}), %(f_parses_large)s) END


-- name: count_unchecked
-- Counts the eligible jobs whose arguments the filter can't evaluate.
-- index: the indexes of {jobs}
-- bound: as request/preview_counts
-- params: the parameters of the filter
SELECT count(*) AS jobs FROM {jobs} j WHERE {unchecked}


-- name: or_note_unchecked
-- Selects jobs `j` like {filter}, and notes the eligible ones that are {unchecked}.
-- params: id (operation), f_eligible (states), and the parameters of the filter
CASE WHEN {filter} THEN true
     WHEN j.state = ANY (%(f_eligible)s::text[]) AND {unchecked}
     THEN awa.note_unchecked(%(id)s, j.id) ELSE false END


-- name: total_unchecked
-- Replaces the noted jobs of an operation by their number.
-- index: unchecked_jobs primary key
-- params: id
WITH noted AS (DELETE FROM awa.unchecked_jobs WHERE operation_id = %(id)s RETURNING 1)
UPDATE awa.batch_operations SET unchecked = (SELECT count(*) FROM noted) WHERE id = %(id)s
