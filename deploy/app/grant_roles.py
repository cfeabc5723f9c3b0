"""Give each program's database role its rights. Only the schema's owner can run this."""

import os

import psycopg

PURPOSES = {"shop_worker": "runtime", "shop_console": "operator", "shop_web": "producer"}

if __name__ == "__main__":
    with psycopg.connect(os.environ["AWA_DATABASE_URL"]) as conn:
        conn.cursor().executemany("SELECT awa.grant_role(%s, %s)", PURPOSES.items())
