-- The start of the last ten minutes of the history, as a search takes it.
select to_char(max(closed_at) at time zone 'UTC' - interval '10 minutes',
               'YYYY-MM-DD"T"HH24:MI:SS"Z"')
  from awa.attempt_closures where outcome = 'completed'
