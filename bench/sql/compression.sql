-- The methods with which the server has compressed the arguments of waiting jobs.
select string_agg(distinct pg_column_compression(args), ' and ') from awa.ready_entries
