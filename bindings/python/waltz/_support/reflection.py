"""Looks inside the state of an entity, for the tasks `compare`, `fields` and `contents` of the native client."""

import copy
import dataclasses
import dis
import functools
import inspect
import logging
import re
import sys
from annotationlib import Format, call_evaluate_function, get_annotations
from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Set, Sized
from datetime import datetime
from decimal import Decimal
from enum import Enum
from types import FunctionType, MemberDescriptorType, ModuleType
from typing import Any, NamedTuple, TypeAliasType, get_args, get_origin, get_type_hints

_SCALARS = frozenset({type(None), bool, int, float, complex, str, bytes, bytearray, range})
_SINGLETONS = (Enum, type, ModuleType, logging.Logger)
_BUILTIN_COLLECTIONS = (dict, frozendict, list, tuple, set, frozenset, deque)
_SCALAR_SEQUENCES = (str, bytes, bytearray, range)
# Libraries keep these for themselves. They differ between equal objects.
_BOOKKEEPING = frozenset({"__pydantic_fields_set__", "__orig_class__", "_attrs_cached_hash"})
# Their `__eq__` only compares the parts. `types` has `SimpleNamespace`.
_MODULES_OF_CONTAINERS = frozenset(
    {"collections", "collections.abc", "types", "pydantic.main", "pydantic.root_model", "pydantic.v1.main"}
)
_MISSING = object()


class Difference(NamedTuple):
    """See `Difference` in `client/src/entities/model.rs`."""

    path: str
    detail: str
    is_certain: bool = True


def difference(value: object, other: object, *, by_fields: bool = False) -> Difference | None:
    """Finds what `other` has differently from `value`.

    A handwritten `__eq__` decides for its type. Everything else is compared part by part and with its type, because
    `==` takes a `dict` for a `defaultdict`, and a number for a member of an `IntEnum`. With `by_fields`, all
    attributes of the application's classes count, whatever their `__eq__` does.
    """
    comparison = _Comparison(by_fields)
    return comparison.compare(value, other, "") or comparison.doubt


def fields(state: object) -> list[str]:
    """Lists the field names of each kind of object in a state."""
    objects = [
        it for it in _walk(state, into_values=True) if not _is_atom(it) and not _is_in_standard_library(type(it))
    ]
    return list({",".join(sorted(_declared_fields(type(it)).union(_attributes(it)))) for it in objects})


def contents(state: object) -> list[tuple[str, str]]:
    """Returns each field of a state, with a text that changes whenever something inside it is modified."""
    texts: dict[str, list[str]] = {}
    for name, value in _parts(state):
        parts = list(_walk(value, into_values=False))
        # An object inside the state shares the defaults of its class with the other objects of that class.
        classes = dict.fromkeys(map(type, parts))
        shared = [getattr(cls, it, None) for cls in classes for it in _mutable_defaults_of_part(cls)]
        parts.extend(_walk(shared, into_values=False))
        texts.setdefault(name, []).extend(map(_describe, parts))
    # The native library takes only valid Unicode.
    return [(name, ascii(parts)) for name, parts in texts.items()]


def is_immutable(value: object) -> bool:
    """By Python's convention, an object that is hashed by its value is never modified."""
    if type(value).__hash__ is object.__hash__:
        return value is None or type(value) is object or isinstance(value, ModuleType) or callable(value)
    try:
        hash(value)
    except TypeError:
        return False
    return True


def has_declared_fields(cls: object) -> bool:
    """Whether it is a dataclass or a pydantic model. It does not import pydantic."""
    model = getattr(sys.modules.get("pydantic.main"), "BaseModel", ())
    return isinstance(cls, type) and (dataclasses.is_dataclass(cls) or issubclass(cls, model))


def classes_of_fields(cls: type) -> set[type]:
    """Returns the classes in the annotations of a dataclass or a pydantic model, and in those of the nested ones."""
    found: set[type | TypeAliasType] = set()
    pending: list[Any] = [cls]
    while pending:
        annotation = pending.pop()
        pending.extend(get_args(annotation))
        part = get_origin(annotation) or annotation
        if isinstance(part, type | TypeAliasType) and part not in found:
            found.add(part)
            if isinstance(part, TypeAliasType):
                pending.append(call_evaluate_function(part.evaluate_value, Format.FORWARDREF))
            elif has_declared_fields(part):
                pending.extend(_field_annotations(part))
    return {it for it in found if isinstance(it, type) and it is not cls}


def _field_annotations(cls: Any) -> list[object]:
    if not dataclasses.is_dataclass(cls):
        return [field.annotation for field in cls.model_fields.values()]
    try:
        # An annotation may name a class that is only imported for type checkers, or that is local to a function.
        hints = get_type_hints(cls, format=Format.FORWARDREF)
    except TypeError:
        hints = {}
    return [hints.get(field.name, field.type) for field in dataclasses.fields(cls)]


def annotations_of(cls: type) -> dict[str, object]:
    """A name that is imported only for type checkers stays a `ForwardRef`."""
    return get_annotations(cls, format=Format.FORWARDREF)


def class_data(cls: type) -> dict[str, object]:
    """Returns the attributes in the body of a class, without its methods, its properties and what Python has added."""
    return {
        name: value
        for name, value in vars(cls).items()
        if not (name.startswith("__") or callable(value) or hasattr(type(value), "__get__"))
    }


def mutable_defaults(cls: type) -> dict[str, bool]:
    """Names the mutable defaults in the bodies of a class and its bases, each with whether it is annotated."""
    return {it.name: it.is_annotated for it in _defaults(cls) if it.is_mutable}


def describe_defaults(cls: type) -> str:
    """Returns a text that changes with the defaults of a class, and is the same in each process.

    Its second spelling is in the snapshots that 0.1.5 has written on Python 3.10 and 3.11. See `Model::fields`.
    """

    def describe(none: str) -> str:
        def texts(value: object) -> list[str]:
            return sorted(none if it is None else _stable_text(it) for it in _walk(value, into_values=True))

        return ascii(sorted(f"{it.name}={texts(it.value)}" for it in _defaults(cls)))

    return f"{describe('None')}\0formerly\0{describe('NoneType')}"


class _Default(NamedTuple):
    name: str
    value: object
    is_annotated: bool
    is_mutable: bool


def _defaults(cls: type) -> Iterator[_Default]:
    """Leaves out constants, whose names are in upper case or which are annotated with `ClassVar` or `Final`."""
    data: dict[str, object] = {}
    annotations: dict[str, object] = {}
    for base in reversed(cls.__mro__):
        if not (_is_in_standard_library(base) or issubclass(base, Enum)):
            data = {name: value for name, value in data.items() if name not in vars(base)} | class_data(base)
            annotations |= annotations_of(base)
    for name, value in data.items():
        is_constant = name.isupper() or re.search(r"\b(ClassVar|Final)\b", str(annotations.get(name)))
        if not is_constant and (is_immutable(value) or _can_be_copied(value)):
            yield _Default(name, value, name in annotations, is_mutable=not is_immutable(value))


def _can_be_copied(value: object) -> bool:
    try:
        return copy.deepcopy(value) is not value
    except Exception:
        # It holds a lock or a connection, so it can't be part of a state, which is copied for each decision.
        return False


def _stable_text(value: object) -> str:
    """The `repr` of most other objects has their address. Never change a text: snapshots store their hash."""
    has_value = isinstance(value, Enum) or (_is_atom(value) and _has_own_equality(type(value)) and not callable(value))
    return repr(value) if has_value else type(value).__name__


class _Comparison:
    def __init__(self, by_fields: bool) -> None:
        self._by_fields = by_fields
        self.doubt: Difference | None = None
        """The first difference that is not certain."""
        self._compared: dict[tuple[int, int], tuple[object, object]] = {}
        """The pairs that were met, by their ids. Keeping them keeps the ids unique."""
        self._met: tuple[set[int], set[int]] = (set(), set())

    def compare(self, value: Any, other: Any, path: str) -> Difference | None:
        if value is other:
            return None
        if type(value) is not type(other):
            detail = f"is of type {type(other).__name__} instead of {type(value).__name__}"
            # Pydantic, for one, restores 0 as 0.0, which few programs can tell apart.
            is_equal = _is_atom(value) and _is_atom(other) and value == other
            return self._note_doubt(path, detail) if is_equal else Difference(path, detail)
        if type(value) in _SCALARS:
            are_nan = value != value and other != other
            return None if value == other or are_nan else Difference(path, "has another value")
        if (id(value), id(other)) in self._compared:
            return None
        self._compared[id(value), id(other)] = value, other
        self._compare_sharing(value, other, path)
        if inspect.isroutine(value):
            is_same = _instructions(value) == _instructions(other)
            return None if is_same else Difference(path, "is another function")
        if _has_own_equality(type(value)) and not (self._by_fields and has_declared_fields(type(value))):
            found = self._compare_by_equality(value, other, path)
            if found is None and self._by_fields and not (_is_atom(value) or _is_in_standard_library(type(value))):
                return self._compare_attributes(value, other, path)
            return found
        if _is_atom(value):
            return Difference(path, "is another object")
        return self._compare_parts(value, other, path)

    def _note_doubt(self, path: str, detail: str) -> Difference | None:
        """Keeps the first uncertain difference. Returns `None`, so that the search for a certain one continues."""
        self.doubt = self.doubt or Difference(path, detail, is_certain=False)
        return None

    def _compare_sharing(self, value: object, other: object, path: str) -> None:
        """If two fields hold one list in one state and two lists in the other, the next change may tell them apart."""
        met_values, met_others = self._met
        if (id(value) in met_values or id(other) in met_others) and not is_immutable(value):
            detail = "shares an object with another part of the state before the snapshot or after it, but not in both"
            self._note_doubt(path, detail)
        met_values.add(id(value))
        met_others.add(id(other))

    def _compare_by_equality(self, value: object, other: object, path: str) -> Difference | None:
        try:
            if value == other:
                loss = _loss_despite_equality(value, other)
                return self._note_doubt(path, loss) if loss else None
        except Exception as error:
            return self._note_doubt(path, f"raises {type(error).__name__} in `==`")
        inner = None if _is_atom(value) else _Comparison(self._by_fields)._compare_parts(value, other, path)
        return inner or Difference(path, "has another value")

    def _compare_parts(self, value: Any, other: Any, path: str) -> Difference | None:
        found = self._compare_items(value, other, path) if _is_collection(value) else None
        found = found or self._compare_attributes(value, other, path)
        # Classes that are written in C, such as `random.Random`, show their state only to `pickle`.
        if found is None and not _is_collection(value) and _overrides(type(value), "__reduce__"):
            return self.compare(value.__reduce__()[1:3], other.__reduce__()[1:3], path)
        return found

    def _compare_attributes(self, value: object, other: object, path: str) -> Difference | None:
        attributes = _attributes(value, with_private=self._by_fields)
        others = _attributes(other, with_private=self._by_fields)
        for name in {**attributes, **others}:
            if name in _uncompared_fields(type(value)) and not self._by_fields:
                continue
            default = _class_default(type(value), name) if (name in attributes) != (name in others) else _MISSING
            own = attributes.get(name, default)
            its = others.get(name, default)
            place = f"{path}.{name}" if path else name
            if own is _MISSING or its is _MISSING:
                detail = "is missing" if its is _MISSING else "should not exist"
                if not isinstance(getattr(type(value), name, None), functools.cached_property):
                    return Difference(place, detail)
                # It will be computed again, perhaps with the same result.
                self._note_doubt(place, detail)
            elif found := self.compare(own, its, place):
                return found
        return None

    def _compare_items(self, value: Collection[Any], other: Any, path: str) -> Difference | None:
        if len(value) != len(other):
            return Difference(path, f"has {len(other)} items instead of {len(value)}")
        if isinstance(value, deque) and value.maxlen != other.maxlen:
            return Difference(path, "has another `maxlen`")
        is_ordered = isinstance(value, Sequence | OrderedDict) or not isinstance(value, Mapping | Set)
        pairs = list(zip(value, other, strict=True) if is_ordered else _pairs(value, other))
        for item, partner in pairs:
            if partner is _MISSING:
                hint = ", which has become a string" if str(item) in other else ""
                noun = "a key" if isinstance(value, Mapping) else "an item"
                return Difference(path, f"lacks {noun} of type {type(item).__name__}{hint}")
            found = self.compare(item, partner, path)
            if found is None and isinstance(value, Mapping):
                found = self.compare(value[item], other[partner], path)
            if found:
                return found
        # Equality ignores the order of a `dict`, but code that iterates over it does not.
        is_dict = isinstance(value, dict | frozendict)
        if is_dict and any(partner is not key for (_, partner), key in zip(pairs, other, strict=True)):
            self._note_doubt(path, "has its keys in another order")
        return None


def _instructions(function: object) -> object:
    """Leaves out where a function is defined, because `__init__` and `restore` may each have a `lambda: 0`."""
    code = getattr(function, "__code__", None)
    return function if code is None else (code.co_code, code.co_consts, code.co_names)


def _loss_despite_equality(value: object, other: object) -> str | None:
    """Describes what `==` ignores in two values of the standard library, although later results depend on it."""
    if isinstance(value, Decimal) and str(value) != str(other):
        return "has another number of digits"
    if isinstance(value, datetime) and isinstance(other, datetime) and _zone(value) != _zone(other):
        return "has another time zone"
    return None


def _zone(time: datetime) -> object:
    """The second offset is `None` for a zone with daylight saving time, which ISO 8601 turns into a fixed offset."""
    return time.tzinfo and (time.utcoffset(), time.tzinfo.utcoffset(None))


def _pairs(items: Iterable[object], others: Collection[object]) -> Iterator[tuple[object, object]]:
    """Pairs each item of a set, or each key of a mapping, with its counterpart or with `_MISSING`."""
    unpaired = {other: other for other in others}
    for item in items:
        if item not in unpaired and not _is_atom(item):
            # It may be hashed by its identity.
            counterpart = next((other for other in unpaired if difference(item, other) is None), item)
            yield item, unpaired.pop(counterpart, _MISSING)
        else:
            yield item, unpaired.pop(item, _MISSING)


def _walk(root: object, *, into_values: bool) -> Iterator[object]:
    """Yields an object and everything in it. Without `into_values`, it leaves out the caches of immutable objects."""
    pending = [root]
    seen: dict[int, object] = {}
    while pending:
        yield (value := pending.pop())
        if id(value) not in seen and not _is_atom(value):
            seen[id(value)] = value
            # A hash does not prove that the parts are immutable: it covers a plain object only by its identity.
            has_all = into_values or not _is_hashed_by_value(value)
            pending.extend(part for name, part in _parts(value) if has_all or not _may_be_cache(type(value), name))


def _may_be_cache(cls: type, name: str) -> bool:
    """Whether an immutable object may still set this attribute."""
    is_computed = isinstance(getattr(cls, name, None), functools.cached_property)
    return is_computed or name.startswith("_") or name in _uncompared_fields(cls)


def _is_hashed_by_value(value: object) -> bool:
    is_container = isinstance(value, tuple | frozenset | frozendict)
    return not is_container and _has_own_hash(type(value)) and is_immutable(value)


def _has_own_hash(cls: type) -> bool:
    return cls.__hash__ is not None and _overrides(cls, "__hash__")


def _overrides(cls: type, method: str) -> bool:
    return getattr(cls, method) is not getattr(object, method)


def _describe(value: Any) -> str:
    if _is_atom(value):
        return repr(value)
    if _is_hashed_by_value(value):
        return str(hash(value))
    return f"{type(value).__name__} {len(value) if _is_collection(value) else list(_attributes(value))}"


def _parts(value: Any) -> Iterator[tuple[str, object]]:
    """Yields what is directly inside an object, each with the name of its field or with an empty one."""
    if _is_collection(value):
        yield from (("", item) for item in value)
    if isinstance(value, Mapping):
        yield from (("", item) for item in value.values())
    yield from _attributes(value).items()


def _attributes(value: object, *, with_private: bool = False) -> dict[str, object]:
    attributes = {name: getattr(value, name) for name in _slots(type(value)) if hasattr(value, name)}
    attributes.update(getattr(value, "__dict__", {}))
    # Equal collections of a library may be built differently inside.
    if _is_collection(value) and not isinstance(value, _BUILTIN_COLLECTIONS) and not with_private:
        return {name: attribute for name, attribute in attributes.items() if not name.startswith("_")}
    return {name: attribute for name, attribute in attributes.items() if name not in _BOOKKEEPING}


def _class_default(cls: type, name: str) -> object:
    return next((data[name] for data in map(class_data, cls.__mro__) if name in data), _MISSING)


def _is_collection(value: object) -> bool:
    return _is_collection_type(type(value))


def _is_atom(value: object) -> bool:
    """Whether an object has no parts that matter, such as a number, a date or a member of an enum."""
    cls = type(value)
    if cls in _SCALARS or cls is object or isinstance(value, _SINGLETONS) or inspect.isroutine(value):
        return True
    return _is_in_standard_library(cls) and _has_own_equality(cls) and _has_own_hash(cls)


def _is_in_standard_library(cls: type) -> bool:
    return _is_standard_module(cls.__module__)


@functools.cache
def _is_standard_module(name: str) -> bool:
    """An application's module may have the name of a standard one, such as `queue`, only inside its own package."""
    return name.partition(".")[0] in sys.stdlib_module_names


def per_class[T](function: Callable[[type], T]) -> Callable[[type], T]:
    """Remembers the result for each class."""
    return functools.lru_cache(maxsize=1024)(function)


_mutable_defaults_of_part = per_class(mutable_defaults)


@per_class
def _is_collection_type(cls: type) -> bool:
    is_declared = issubclass(cls, Mapping | Set | Sequence) and not issubclass(cls, _SCALAR_SEQUENCES)
    return is_declared or _is_native_immutable_collection(cls)


def _is_native_immutable_collection(cls: type) -> bool:
    """Whether it is like a tuple, as the persistent collections of extension modules are. Not all declare an ABC."""
    has_items = issubclass(cls, Sized) and issubclass(cls, Iterable) and not issubclass(cls, _SCALAR_SEQUENCES)
    return has_items and _has_own_hash(cls) and _overrides(cls, "__eq__") and inspect.ismethoddescriptor(cls.__eq__)


@per_class
def _has_own_equality(cls: type) -> bool:
    """Whether `__eq__` is written for this type. Generated ones and those of collections only compare the parts."""
    owner = next(base for base in cls.__mro__ if "__eq__" in vars(base))
    if owner is object or owner in _BUILTIN_COLLECTIONS or owner.__module__ in _MODULES_OF_CONTAINERS:
        return False
    if _is_native_immutable_collection(owner):
        return False
    is_declarative = dataclasses.is_dataclass(owner) or hasattr(owner, "__attrs_attrs__")
    code = getattr(vars(owner)["__eq__"], "__code__", None)
    return not (is_declarative and code is not None and code.co_filename.startswith("<"))


@per_class
def _uncompared_fields(cls: type) -> frozenset[str]:
    of_dataclass = dataclasses.fields(cls) if dataclasses.is_dataclass(cls) else ()
    of_attrs = getattr(cls, "__attrs_attrs__", ())
    return frozenset([it.name for it in of_dataclass if not it.compare] + [it.name for it in of_attrs if not it.eq])


@per_class
def _slots(cls: type) -> tuple[str, ...]:
    members = (item for base in cls.__mro__ for item in vars(base).items())
    return tuple(name for name, member in members if isinstance(member, MemberDescriptorType) and name != "__dict__")


@per_class
def _declared_fields(cls: type) -> frozenset[str]:
    """The names that a class declares or that its methods assign. An instance need not have all of them yet."""
    names = {*_slots(cls), *getattr(cls, "_fields", ())}
    for base in cls.__mro__:
        if not (_is_in_standard_library(base) or base.__module__.startswith("pydantic")):
            names.update(annotations_of(base), class_data(base))
            methods = [it for it in vars(base).values() if isinstance(it, FunctionType)]
            names.update(it.argval for one in methods for it in dis.get_instructions(one) if it.opname == "STORE_ATTR")
    return frozenset(name for name in names if not name.startswith("__"))
