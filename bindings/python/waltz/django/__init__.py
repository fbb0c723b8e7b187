"""Applies the log to a database through Django's ORM. Needs the extra `waltz[django]`.

    INSTALLED_APPS = [..., "waltz.django"]
    WALTZ = {"APPLY": "wallet.ledger.apply"}

`manage.py migrate` creates the marks table, `manage.py waltz_consume` applies the log, and views call `submit`.
"""

from ._database import Database
from ._service import client, close, snapshot, submit

__all__ = ["Database", "client", "close", "snapshot", "submit"]
