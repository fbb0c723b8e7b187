"""Executes the application's decisions, jobs and callbacks, and collects the transactions that they want to append."""
