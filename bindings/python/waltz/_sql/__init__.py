"""Performs the steps of the Rust state machines for SQL databases: applying, snapshots, trials, checks and key stores.

`database.py` does this with a DB-API driver. `waltz.django` and `waltz.sqlalchemy` use the same machinery, each with a
`Lease` of its own.
"""
