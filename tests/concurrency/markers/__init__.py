"""The parts of the marker test: what plants the markers, and what reads every output."""
