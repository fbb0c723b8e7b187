"""Runs a small Django service with the checks."""

import contextlib
import json
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

from django.apps import AppConfig
from django.db import connection, connections, models
from django.test import override_settings

import waltz
import waltz.django
from waltz import Decision
from waltz.django.testing import empty_log

from .callers import append, at_once
from .conftest import Store
from .layers import configure_django


class Services(AppConfig):
    name = __name__
    label = "services"
    default_auto_field = "django.db.models.BigAutoField"


class Model(models.Model):
    class Meta:
        abstract = True
        app_label = "services"


@contextlib.contextmanager
def checked(
    store: Store,
    apply: Callable[[str, Any], None],
    *tables: type[Model],
    others: Sequence[type[Model]] = (),
) -> Iterator[None]:
    """Runs a service whose `apply` gets each event with its parsed data, and then the checks.

    The log owns the `tables`, but not the `others`.
    """
    configure_django(store)
    settings = {
        "APPLY": lambda transaction: apply(transaction.event, json.loads(transaction.data)),
        "EVENTS": ["*"],
        "OWNED_MODELS": [table._meta.label for table in tables],
    }
    with override_settings(INSTALLED_APPS=["waltz.django", f"{__name__}.Services"], WALTZ=settings):
        with waltz.bypass_log(), connection.schema_editor() as editor:
            for table in *others, *tables:
                editor.create_model(table)
        try:
            with empty_log():
                yield
        finally:
            connections.close_all()


def submit(*decisions: Callable[[Decision], None]) -> int:
    return at_once(partial(waltz.django.submit, 0), decisions)


def record(event: str, **fields: Any) -> None:
    """Appends an event that depends on nothing, and can spoil no decision."""
    submit(lambda decision: append(decision, event, **fields))
