"""A digest of the code that an entity type can run, so that its snapshots serve only that code."""

import ast
import functools
import hashlib
import os
import sys
import time
from collections.abc import Iterator
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import resolve_name
from pathlib import Path
from weakref import WeakKeyDictionary

_INSTALLED = frozenset({"site-packages", "dist-packages"})


class _Doubt(Exception):
    """The files may not show the code that is running."""


def _process_start() -> float:
    """Without `/proc`, it is the time at which Waltz was imported."""
    try:
        ticks = int(Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[19])
        return time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) + ticks / os.sysconf("SC_CLK_TCK")
    except OSError, AttributeError:
        return time.time()


# A forked process keeps this value along with its parent's modules.
_STARTED = _process_start()
_identities: WeakKeyDictionary[type, bytes] = WeakKeyDictionary()


def code_identity(entity_type: type) -> bytes:
    """Covers the interpreter, the installed distributions, and the modules that the type's module imports.

    In doubt it is random, so that only this process uses its snapshots.
    """
    return _identities.get(entity_type) or _identities.setdefault(entity_type, _compute(entity_type))


def _compute(entity_type: type) -> bytes:
    try:
        # A class that is defined in a function may depend on that function's arguments.
        if any("<locals>" in base.__qualname__ for base in entity_type.__mro__):
            raise _Doubt
        sources = _sources({base.__module__ for base in entity_type.__mro__}, entity_type.__module__)
        parts = [sys.version, sys.flags.optimize, entity_type.__qualname__, _distributions(), sorted(sources.items())]
    except _Doubt, OSError, SyntaxError, ValueError:
        return os.urandom(16)
    return hashlib.sha256(ascii(parts).encode()).digest()


@functools.cache
def _distributions() -> list[str]:
    """A distribution's `RECORD` has the hashes of its files, which may change under the same version."""
    folders = [Path(entry) for entry in sys.path if os.path.isdir(entry)]
    found = [path for folder in folders for path in folder.glob("*-info")]
    texts = []
    for path in found:
        lines = _read(path / "RECORD").splitlines() if (path / "RECORD").exists() else []
        # Scripts, bytecode and the installer's notes depend on the place of the installation.
        files = [line for line in lines if not (line.startswith(b"..") or b".pyc," in line or b"-info/" in line)]
        texts.append(f"{path.name} {hashlib.sha256(b' '.join(sorted(files))).hexdigest()}")
    return sorted(set(texts))


def _sources(roots: set[str], own_module: str) -> dict[str, str]:
    """Returns the hash of each module that the roots import, directly or not, except for those of libraries."""
    hashes: dict[str, str] = {}
    pending = list(roots)
    seen = set(roots)
    while pending:
        name = pending.pop()
        path, is_package = _locate(name)
        is_own = name.partition(".")[0] == own_module.partition(".")[0]
        if path is None and name == own_module:
            raise _Doubt
        if path is None or (not is_own and _is_library(name, path)):
            continue
        source = _read(path)
        hashes[name] = hashlib.sha256(source).hexdigest()
        package = name if is_package else getattr(sys.modules.get(name), "__package__", name.rpartition(".")[0])
        imported = {name.rpartition(".")[0], *(_imports(source, package) if path.suffix == ".py" else ())}
        pending.extend(imported - seen - {""})
        seen |= imported
    return hashes


def _is_library(name: str, path: Path) -> bool:
    is_standard = name.partition(".")[0] in sys.stdlib_module_names and path.is_relative_to(sys.base_prefix)
    return is_standard or not _INSTALLED.isdisjoint(path.parts)


def _locate(name: str) -> tuple[Path | None, bool]:
    """Returns a module's file, and whether it is a package. It imports nothing."""
    if (module := sys.modules.get(name)) is not None:
        file = getattr(module, "__file__", None)
        return Path(file) if file else None, hasattr(module, "__path__")
    spec = _find(name)
    if spec is None or spec.origin is None or not spec.has_location:
        return None, False
    return Path(spec.origin), spec.submodule_search_locations is not None


def _find(name: str) -> ModuleSpec | None:
    parent, _, last = name.rpartition(".")
    if not parent:
        return next(filter(None, (finder.find_spec(name, None) for finder in sys.meta_path)), None)
    if parent in sys.modules:
        folders = getattr(sys.modules[parent], "__path__", None)
    else:
        folders = getattr(_find(parent), "submodule_search_locations", None)
    return PathFinder.find_spec(last, list(folders)) if folders else None


def _imports(source: bytes, package: str | None) -> Iterator[str]:
    """Includes the imports within functions, and names that may turn out to be no modules."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and (package or not node.level):
            try:
                module = resolve_name("." * node.level + (node.module or ""), package)
            except ImportError:
                continue
            yield module
            yield from (f"{module}.{alias.name}" for alias in node.names)


def _read(path: Path) -> bytes:
    content = path.read_bytes()
    # Unlike the time of modification, this time also shows a file that a deployment has copied with its old date.
    if path.stat().st_ctime > _STARTED:
        raise _Doubt
    return content
