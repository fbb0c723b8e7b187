"""Reads the setting `WALTZ`."""

import re
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections
from django.utils.module_loading import import_string

from .._clients.vault import KeyStore
from ._database import DEFAULT_MARKS, Database

D = TypeVar("D", bound=Database)

_DATABASE_ARGUMENTS = {
    "DATABASE": "using",
    "INDEPENDENT_PARTITIONS": "independent_partitions",
    "PATIENCE": "patience",
    "POOL_SIZE": "pool_size",
    "SKIP": "skip",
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


def configured_database(kind: type[D]) -> D:
    """Creates the callbacks that the setting describes."""
    return kind(
        configured_apply(), apply_together=configured_apply_together(), marks=marks_table(), **database_arguments()
    )


def configured_apply() -> Callable[..., object]:
    return function_of(_setting()["APPLY"])


def configured_apply_together() -> Callable[..., object] | None:
    named = _setting().get("APPLY_TOGETHER")
    return None if named is None else function_of(named)


def function_of(named: str | Callable[..., object]) -> Callable[..., object]:
    """Imports a function that is given as a dotted path."""
    function: Callable[..., object] = import_string(named) if isinstance(named, str) else named
    return function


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
        raise ImproperlyConfigured('WALTZ["APPLY"] must name the function that applies a transaction')
    return setting
