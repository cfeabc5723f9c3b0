-- Store statistics without adding them to the history.
alter table awa.activity disable trigger roll_up_activity
