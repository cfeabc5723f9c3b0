"""A reference model of the engine in plain Python, and a state machine that compares them."""
