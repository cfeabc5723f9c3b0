"""Store an operation, an undo or a continuation, and control it: approve, pause or cancel."""
