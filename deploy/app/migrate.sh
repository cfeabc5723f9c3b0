# The steps that need the schema's owner. Each deploy runs them again.
set -eu

awa migrate
python grant_roles.py
# The console has one database role for all its users, so the policy has to trust their names.
awa bulk policy --irreversible --more-than 500 --trust-role shop_console
