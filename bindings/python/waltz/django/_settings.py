"""Reads the setting `WALTZ`."""

import re
from collections.abc import Iterable, Mapping
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections
from django.utils.module_loading import import_string

from .._clients.vault import KeyStore
from .._sql.application import ByEvent, Function
from .._sql.read_model import ReadModel
from ._database import DEFAULT_MARKS, Database
from ._write_guard import required_owned_tables

_DATABASE_ARGUMENTS = {
    "DATABASE": "using",
    "EVENTS": "events",
    "GENERATED_COLUMNS": "generated_columns",
    "INDEPENDENT_PARTITIONS": "independent_partitions",
    "PATIENCE": "patience",
    "POOL_SIZE": "pool_size",
    "SKIP_IMPORTS": "skip_imports",
    "SKIP_TRANSACTIONS": "skip_transactions",
    "TRIALS": "trials",
}
_KEYS = (
    "APPLY",
    "APPLY_TOGETHER",
    "CLIENT",
    "KEYS",
    "MARKS",
    "OWNED_MODELS",
    *_DATABASE_ARGUMENTS,
)


def configured_database[D: Database](kind: type[D]) -> D:
    """Creates the callbacks that the setting describes."""
    return kind(
        configured_apply(), apply_together=configured_apply_together(), marks=marks_table(), **database_arguments()
    )


def check_setting() -> None:
    """Stops a process at its start if the setting is incomplete. Its views could otherwise write the log's tables."""
    if "APPLY" in _unchecked():
        required_owned_tables()
        if not _setting().get("EVENTS"):
            configured_apply()


def configured_apply() -> Function | ByEvent[Function]:
    apply = functions_of(_setting()["APPLY"])
    if not (_setting().get("EVENTS") or isinstance(apply, Mapping | ReadModel)):
        raise ImproperlyConfigured(
            'WALTZ has to declare the events that it applies: add "EVENTS": ["opened", "paid"], or make "APPLY" a '
            'mapping such as {"opened": "shop.rules.apply_opened"}. "(none)" stands for transactions without an event'
        )
    return apply


def configured_apply_together() -> Function | None:
    named = _setting().get("APPLY_TOGETHER")
    return None if named is None else imported(named)


def functions_of(named: object) -> Function | ByEvent[Function]:
    """A function, or a mapping from events to functions. Each of them may be given as a dotted path."""
    apply = imported(named)
    return {event: imported(function) for event, function in apply.items()} if isinstance(apply, Mapping) else apply


def imported(named: object) -> Any:
    return import_string(named) if isinstance(named, str) else named


def database_arguments(keys: Iterable[str] = _DATABASE_ARGUMENTS) -> dict[str, Any]:
    """The optional arguments of `Database` that these keys of the setting give."""
    setting = _setting()
    return {_DATABASE_ARGUMENTS[key]: setting[key] for key in keys if key in setting}


def marks_table(name: str | None = None) -> str:
    """Checks the name of a marks table, by default the setting's. Django quotes names and Waltz does not."""
    table: str = _unchecked().get("MARKS", DEFAULT_MARKS) if name is None else name
    if not re.fullmatch(r"[a-z_][a-z0-9_]*", table):
        raise ImproperlyConfigured(
            f"{table!r} can't name a marks table: use lowercase letters, digits and underscores, and choose a schema "
            "with an alias of DATABASES"
        )
    return table


def client_arguments() -> dict[str, Any]:
    """The arguments of `waltz.connect`, apart from the callbacks."""
    return dict(_setting().get("CLIENT", {}))


def database_alias() -> str:
    alias: str = _unchecked().get("DATABASE", DEFAULT_DB_ALIAS)
    return alias


def keys_alias() -> str | None:
    keys = _unchecked().get("KEYS")
    return keys if isinstance(keys, str) else None


def configured_keys() -> str | KeyStore:
    """The alias of the keys' database, or the application's own key store."""
    keys: str | KeyStore | None = _setting().get("KEYS")
    if keys is None or (isinstance(keys, str) and keys not in connections):
        raise ImproperlyConfigured(f'the vault needs WALTZ["KEYS"] to be an alias of DATABASES, not {keys!r}')
    if isinstance(keys, str) and (file := _sqlite_file(keys)) and file == _sqlite_file(database_alias()):
        raise ImproperlyConfigured(
            'WALTZ["KEYS"] needs an SQLite file of its own, because `apply` locks its file while it waits for a key'
        )
    return keys


def _sqlite_file(alias: str) -> str | None:
    return str(connections[alias].settings_dict["NAME"]) if connections[alias].vendor == "sqlite" else None


def _unchecked() -> dict[str, Any]:
    return getattr(settings, "WALTZ", {})


def _setting() -> dict[str, Any]:
    setting = _unchecked()
    if unknown := sorted(set(setting) - set(_KEYS)):
        raise ImproperlyConfigured(f"WALTZ has the unknown keys {unknown}; it takes {', '.join(_KEYS)}")
    if "APPLY" not in setting:
        raise ImproperlyConfigured(
            'WALTZ["APPLY"] must name the function that applies a transaction, or one for each event'
        )
    return setting
