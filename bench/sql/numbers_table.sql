-- A table for the commits that `testing` compares with.
create table numbers (n int)
