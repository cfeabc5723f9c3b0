"""Measure the engine's speed against its budgets. `make bench` prints a table with the result of
each row.

    budget      the limits
    rows/       one module per measured subject
    arena       the server, with a new database for each measurement
    peers       the compared job queues, and their environments
    runners/    the programs that run in these environments
    table       the results, printed and saved as JSON in bench/results
    regressions the comparison with the last release
    publish     the results in the documentation and the README

The speed of a shared machine varies. Therefore compared systems are measured alternately in one run
(A B A B), and their medians are compared.
"""
