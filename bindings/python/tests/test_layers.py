"""The modules of the package import in one direction. ARCHITECTURE.md describes the layers."""

import ast
from collections.abc import Iterator
from importlib.util import resolve_name
from pathlib import Path

import waltz

PACKAGE = Path(waltz.__file__).parent

# From the bottom up. A module may import from its own layer and from those before it.
LAYERS = [
    {"_native"},
    # The native library imports these by name.
    {"_errors", "_gevent", "_iterators", "_values"},
    {"_support"},
    {"_execution"},
    {"_sql"},
    {"_clients"},
    {"testing", "_compat"},
    {"django", "eventsourcing", "opentelemetry", "prometheus", "sqlalchemy"},
    {"__init__"},
]
LAYER_OF = {name: number for number, names in enumerate(LAYERS) for name in names}


def executed_imports(node: ast.AST, package: str) -> Iterator[str]:
    """Yields the full names that a module imports, also within functions. Imports for annotations are never run."""
    if isinstance(node, ast.Import):
        yield from (alias.name for alias in node.names)
    elif isinstance(node, ast.ImportFrom):
        module = resolve_name("." * node.level + (node.module or ""), package)
        yield from (f"{module}.{alias.name}" for alias in node.names)
    is_for_annotations = isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING"
    for child in node.orelse if is_for_annotations else ast.iter_child_nodes(node):
        yield from executed_imports(child, package)


def layer_of_import(name: str) -> int:
    """`waltz` itself, and a name that it re-exports, belong to the top layer."""
    _, *parts = name.split(".")
    return LAYER_OF[parts[0] if parts and parts[0] in LAYER_OF else "__init__"]


def test_every_module_belongs_to_a_layer() -> None:
    present = {path.name.partition(".")[0] for path in PACKAGE.iterdir()} - {"", "__pycache__", "py"}
    assert present == set(LAYER_OF)


def test_no_module_imports_from_a_higher_layer() -> None:
    upward = []
    for path in sorted(PACKAGE.rglob("*.py")):
        parts = path.relative_to(PACKAGE).with_suffix("").parts
        package = ".".join(["waltz", *parts[:-1]])
        for name in executed_imports(ast.parse(path.read_text()), package):
            if name.partition(".")[0] == "waltz" and layer_of_import(name) > LAYER_OF[parts[0]]:
                upward.append(f"{'/'.join(parts)}.py imports {name}")
    assert upward == []
