"""The preview: the counts, sample and warnings that a person sees before confirming."""
