-- Keep a snapshot until the connection is closed, as a long report would.
begin isolation level repeatable read; select 1
