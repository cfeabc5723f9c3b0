-- When `awa migrate --remove` took the database out of the fleet. Its number stays reserved.
ALTER TABLE awa.fleet_members ADD COLUMN removed_at timestamptz;
