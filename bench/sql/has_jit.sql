-- Whether the server can compile plans.
SELECT pg_jit_available()
