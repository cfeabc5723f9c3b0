-- The ids of PgQueuer's jobs, which its cancellation needs.
select array_agg(id) from pgqueuer
