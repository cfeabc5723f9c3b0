-- The size of the history of statistics, with its indexes.
select pg_total_relation_size('awa.activity_history') + pg_total_relation_size('awa.backlog_history')
