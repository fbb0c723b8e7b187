"""Helpers for functions, threads, event loops and processes. They know nothing of decisions, databases or clients."""
