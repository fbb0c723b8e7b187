"""Applies the log to a database through Django's ORM, and runs workers. Needs Django 6.1 or later.

    INSTALLED_APPS = [..., "waltz.django"]
    WALTZ = {"APPLY": {"paid": "wallet.ledger.apply_paid"}, "OWNED_MODELS": ["wallet"]}

`manage.py migrate` creates the marks table, and views call `submit`. `manage.py waltz_run` applies the log, and runs
what the apps' `workers` modules declare with `worker` and `recur`. `waltz.django.testing` gives each test its own log.
`manage.py waltz_rebuild` builds a second copy of the tables while the first one serves, and
`manage.py waltz_replay` fills a new database. If `APPLY` names a `waltz.ReadModel`, views decide through
`entities` instead of `submit`.
"""

from ._database import Database
from ._service import client, close, entities, recur, snapshot, start_workers, submit, submit_or_find, vault, worker

__all__ = [
    "Database",
    "client",
    "close",
    "entities",
    "recur",
    "snapshot",
    "start_workers",
    "submit",
    "submit_or_find",
    "vault",
    "worker",
]
