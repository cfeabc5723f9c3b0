"""The preview, which counts and then advises, and the outline in which a person reads it."""
