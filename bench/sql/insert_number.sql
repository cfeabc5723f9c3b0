-- One row, and outside a transaction one commit.
insert into numbers values (%s)
