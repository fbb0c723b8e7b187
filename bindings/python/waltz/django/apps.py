"""The configuration of the Django app."""

from django.apps import AppConfig
from django.db import close_old_connections, connections, reset_queries
from django.db.models.signals import post_migrate

from .._support import thread_hooks
from ._keys import create_table
from ._settings import check_setting, keys_alias
from ._write_guard import guard_connections


class WaltzConfig(AppConfig):
    name = "waltz.django"
    label = "waltz"
    verbose_name = "Waltz"

    def ready(self) -> None:
        thread_hooks.active = thread_hooks.ThreadHooks(_as_between_requests, connections.close_all)
        post_migrate.connect(_create_key_table, sender=self)
        guard_connections()
        check_setting()


def _as_between_requests() -> None:
    reset_queries()
    close_old_connections()


def _create_key_table(using: str, **_: object) -> None:
    """This is no migration, because a project may add `KEYS` after it has applied all migrations."""
    if using == keys_alias():
        create_table(using)
