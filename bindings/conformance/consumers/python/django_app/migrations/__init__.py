"""Without this package, `migrate` would take the time to copy every model."""
