"""Reads the setting `WALTZ`."""

from typing import Any, TypeVar

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string

from ._database import Database

D = TypeVar("D", bound=Database)

_DATABASE_ARGUMENTS = {"DATABASE": "using", "PATIENCE": "patience", "POOL_SIZE": "pool_size", "SKIP": "skip"}
_KEYS = ("APPLY", "CLIENT", *_DATABASE_ARGUMENTS)


def configured_database(kind: type[D]) -> D:
    """Creates the callbacks that the setting describes."""
    setting = _setting()
    apply = import_string(setting["APPLY"]) if isinstance(setting["APPLY"], str) else setting["APPLY"]
    return kind(apply, **{argument: setting[key] for key, argument in _DATABASE_ARGUMENTS.items() if key in setting})


def client_arguments() -> dict[str, Any]:
    """The arguments of `waltz.connect`, apart from the callbacks."""
    return dict(_setting().get("CLIENT", {}))


def _setting() -> dict[str, Any]:
    setting: dict[str, Any] = getattr(settings, "WALTZ", {})
    if unknown := sorted(set(setting) - set(_KEYS)):
        raise ImproperlyConfigured(f"WALTZ has the unknown keys {unknown}; it takes {', '.join(_KEYS)}")
    if "APPLY" not in setting:
        raise ImproperlyConfigured('WALTZ["APPLY"] must name the function that applies a transaction')
    return setting
