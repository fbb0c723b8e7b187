"""Warns before `on_commit` hooks run for transactions that a lost database may have applied before."""

from datetime import datetime, timedelta, timezone

from .._execution.callbacks import logger
from .._native import Transaction

# A database can also be restored under a running service.
_MOST_LAG = timedelta(minutes=1)


class OldHooks:
    """Warns once. A backlog looks the same as a lost database, so the hooks still run."""

    def __init__(self) -> None:
        self._started = datetime.now(timezone.utc)
        self._has_warned = False

    def warn_if_old(self, transaction: Transaction) -> None:
        if self._has_warned:
            return
        committed = transaction.time
        if committed is None or committed < max(self._started, datetime.now(timezone.utc) - _MOST_LAG):
            self._has_warned = True
            logger.warning(
                "the on_commit hooks of old transactions are about to run, beginning with the batch of %r. If the "
                "database was emptied or restored, they have run before: stop the service, and fill the database with "
                "`manage.py waltz_replay --adopt`, which runs no hooks",
                transaction,
            )
