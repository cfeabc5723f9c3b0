"""Programs that derive the reference from the code, and build the site."""
