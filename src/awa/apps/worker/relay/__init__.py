"""Notify workers on behalf of producers, while their own notifications would slow them down."""
