"""A subscription billing service on Waltz and Django."""
