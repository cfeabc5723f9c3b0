-- The lease of the relay, which awa.is_relayed explains. Every enqueue reads it, and it changes
-- several times a second. Unlike a row, a sequence leaves no dead versions for those reads to pass.
CREATE SEQUENCE awa.relay_lease AS bigint MINVALUE -9223372036854775807 START 0;

-- Whether the process would replace a relay that has died. Null for older releases.
ALTER TABLE awa.runtimes ADD COLUMN knows_relay boolean;
