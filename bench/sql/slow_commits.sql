-- Delays each flush of the WAL by 5 ms, for the new sessions of the benchmark's database.
alter database bench set commit_delay = 5000;
alter database bench set commit_siblings = 0
