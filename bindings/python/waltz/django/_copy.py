"""The callbacks and the process of `manage.py waltz_rebuild`, which must leave the serving copy alone."""

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from .._clients.blocking import connect
from .._sql.application import ByEvent, Function, declared_events
from .._sql.read_model import ReadModel
from .._support.functions import require_synchronous
from .._support.process import PerProcess
from . import _service
from ._process import Process, WatchedDatabase
from ._settings import (
    configured_apply,
    configured_apply_together,
    database_alias,
    database_arguments,
    functions_of,
    imported,
    keys_alias,
    marks_table,
)

# The other keys of `WALTZ` describe the serving copy's tables, such as the imports that they already contain.
_INHERITED = ("PATIENCE", "POOL_SIZE", "SKIP_TRANSACTIONS")
# The user and the options can choose the schema.
_LOCATION = ("ENGINE", "HOST", "PORT", "NAME", "USER", "OPTIONS")


def copy_database(
    alias: str | None,
    marks: str | None,
    apply: str | None,
    apply_together: str | None,
    adopt: bool,
    events: Sequence[str] = (),
) -> WatchedDatabase:
    """Creates the callbacks of a copy. What is `None` is taken from the setting, which describes the serving copy."""
    serving = database_alias()
    alias = alias or serving
    marks = marks_table(marks)
    if alias not in connections:
        raise ImproperlyConfigured(f"--database has to be an alias of DATABASES, not {alias!r}")
    function = configured_apply() if apply is None else functions_of(apply)
    # The serving batch handler belongs to the serving `apply`.
    together = configured_apply_together() if apply is None else None
    together = together if apply_together is None else imported(apply_together)
    for one in _each(function):
        require_synchronous(one, "apply")
    if together is not None:
        require_synchronous(together, "apply_together")

    serving_functions = *_each(configured_apply()), configured_apply_together()
    are_serving = [one in serving_functions for one in (*_each(function), together) if one is not None]
    is_beside = _location(alias) == _location(serving)
    has_serving_marks = is_beside and marks == marks_table()
    if has_serving_marks and not (adopt and all(are_serving)):
        raise ImproperlyConfigured(
            f"the marks table {marks!r} of the database {alias!r} belongs to the copy that WALTZ describes: name "
            "another --database, or other --marks and another --apply. To keep that copy current, pass only --adopt"
        )
    if is_beside and any(are_serving) and not has_serving_marks:
        raise ImproperlyConfigured(
            "with other marks, the functions in WALTZ would apply every transaction to the serving tables again: name "
            "another --database, or functions that write other tables"
        )
    arguments = database_arguments() if has_serving_marks else database_arguments(_INHERITED) | {"trials": False}
    if events:
        arguments["events"] = events
    elif apply is None:
        arguments |= database_arguments(["EVENTS"])
    elif not isinstance(function, Mapping | ReadModel):
        arguments["events"] = _serving_events()
    arguments |= {"using": alias, "marks": marks, "apply_together": together and _in_copy(together, alias, serving)}
    if isinstance(function, Mapping):
        function = {event: _in_copy(one, alias, serving) for event, one in function.items()}
    else:
        function = _in_copy(function, alias, serving)
    database = WatchedDatabase(function, **arguments)
    # A new table would make an adopted copy apply the whole log again.
    if not adopt:
        database._marks.migrate([])
    return database


@contextlib.contextmanager
def without_serving_client() -> Iterator[None]:
    """Gives `waltz.django.vault()` a client that mounts nothing, so it neither appends nor applies."""
    former = _service.process
    process = Process()
    unmounted: dict[str, Any] = {**former.arguments(), "partitions": []}
    process.client = PerProcess(lambda: connect(**unmounted))
    process.keys = PerProcess(former.open_keys)
    if keys_alias():
        # Inside `apply`, this alias may stand for the copy.
        process.keys.get()
    _service.process = process
    try:
        yield
    finally:
        _service.process = former
        process.close()


def _each(apply: Function | ByEvent[Function]) -> list[Function]:
    return list(apply.values()) if isinstance(apply, Mapping) else [apply]


def _serving_events() -> list[str]:
    if isinstance(apply := configured_apply(), ReadModel):
        raise ImproperlyConfigured("name the events of --apply with --event")
    return declared_events(apply, database_arguments().get("events", ()))


def _location(alias: str) -> list[Any]:
    return [connections[alias].settings_dict[key] for key in _LOCATION]


def _in_copy(apply: Function, alias: str, serving: str) -> Function:
    """Sends queries for the serving alias to the copy, so that the same models work. Drops `on_commit` hooks."""
    if isinstance(apply, ReadModel):
        return apply._wrapped(lambda function: _in_copy(function, alias, serving))

    def apply_to_copy(*arguments: object) -> object:
        copy = connections[alias]
        former = connections[serving]
        connections[serving] = copy
        try:
            with _without_hooks_outside_of(copy):
                return apply(*arguments)
        finally:
            connections[serving] = former
            # The serving copy has run them.
            copy.run_on_commit = []

    return apply_to_copy


@contextlib.contextmanager
def _without_hooks_outside_of(copy: BaseDatabaseWrapper) -> Iterator[None]:
    """Django runs a hook at once if its alias is in no transaction. Without `using`, that alias is "default"."""
    others = {connection for connection in connections.all() if connection is not copy}
    for connection in others:
        vars(connection)["on_commit"] = lambda *_, **__: None
    try:
        yield
    finally:
        for connection in others:
            vars(connection).pop("on_commit", None)
