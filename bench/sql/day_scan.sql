-- One scan of all stored arguments: the yardstick for searches.
select job_id from awa.ready_entries where args ->> 'order' = '4321'
