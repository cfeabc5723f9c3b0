"""One program per job queue. Each runs in the environment of its queue.

`protocol.py` defines how they receive a command and report its result. They can't import the rest of
`bench`.
"""
