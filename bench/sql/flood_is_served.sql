-- Whether this number of workers have registered, and a process leads the maintenance.
-- params: workers
select (select count(*) from awa.runtimes where 'worker' = any (roles)) >= %(workers)s
       and exists (select from awa.leases where expires_at > now())
