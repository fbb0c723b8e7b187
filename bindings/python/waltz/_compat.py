"""Loads the pickles that versions up to 0.1.5 wrote. Up to 0.1.4, the private modules were all directly in `waltz`.

A pickle names each class by its module, such as `waltz._draft`. Applications keep pickles in caches and task queues,
and during a deployment two versions read each other's. So each public name keeps the `__module__` that it was released
with, and that module name stays importable.
"""

import importlib
import inspect
import sys
from collections.abc import Iterable

_RELEASED_MODULE_NAMES = {
    "waltz._clients.asynchronous": "waltz._async",
    "waltz._clients.blocking": "waltz._client",
    "waltz._clients.entities": "waltz._entities",
    "waltz._clients.entity": "waltz._entity",
    "waltz._clients.health": "waltz._health",
    "waltz._clients.imports": "waltz._imports",
    "waltz._clients.layouts": "waltz._layouts",
    "waltz._clients.progress": "waltz._progress",
    "waltz._clients.rebuild": "waltz._rebuild",
    "waltz._clients.rehearsal": "waltz._rehearsal",
    "waltz._clients.vault": "waltz._vault",
    "waltz._clients.workers": "waltz._workers",
    "waltz._execution.attachments": "waltz._attachments",
    "waltz._execution.callbacks": "waltz._callbacks",
    "waltz._execution.decision": "waltz._decision",
    "waltz._execution.draft": "waltz._draft",
    "waltz._execution.jobs": "waltz._jobs",
    "waltz._sql.checks": "waltz._checks",
    "waltz._sql.comparison": "waltz._comparison",
    "waltz._sql.database": "waltz._database",
    "waltz._sql.keys": "waltz._keys",
    "waltz._sql.statements": "waltz._statements",
    "waltz._support.process": "waltz._process",
}


def keep_released_modules(public: Iterable[object]) -> None:
    """Gives these classes and functions their released `__module__`, and registers an alias of that name."""
    for current, released in _RELEASED_MODULE_NAMES.items():
        sys.modules[released] = importlib.import_module(current)
    for item in public:
        if (inspect.isclass(item) or inspect.isfunction(item)) and item.__module__ in _RELEASED_MODULE_NAMES:
            # `inspect.getsource` needs this attribute, which the assignment below deletes.
            first_line = vars(item).get("__firstlineno__")
            item.__module__ = _RELEASED_MODULE_NAMES[item.__module__]
            if first_line is not None:
                item.__firstlineno__ = first_line  # type: ignore[union-attr]
