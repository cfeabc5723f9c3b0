-- Give the plain table the columns that operations change, and an index for jobs that are due
-- later. Add a table with a row for each item.
alter table plain_jobs
    add attempt smallint not null default 0, add max_attempts smallint not null default 25,
    add tags text[] default '{acme}', add errors jsonb, add finalized_at timestamptz,
    set (autovacuum_enabled = off);
create index on plain_jobs (run_at, id) where state in ('scheduled', 'retryable');
create table floor_operations (id uuid primary key);
create table floor_items (
    operation_id uuid, job_id bigint, state text not null default 'pending',
    processed_at timestamptz, primary key (operation_id, job_id),
    foreign key (operation_id) references floor_operations on delete cascade
) with (fillfactor = 40, autovacuum_enabled = off)
