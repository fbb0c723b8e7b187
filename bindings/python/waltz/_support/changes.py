"""Writes and reads the changes of one entity type. Entities, read models, workers and tests all decode them here."""

import json
import re
from collections.abc import Callable, Sequence
from typing import Annotated, Any, NamedTuple, Protocol, TypeAliasType, TypeVar, Union, get_args, get_origin

from .._errors import message_of
from .._native import library
from . import entity_format
from .evolution import Upcast, declaration_of
from .reflection import has_declared_fields
from .round_trip import first_key_of_another_type, first_unwritable, mismatch
from .typed_json import Misfit, TypedJson

_NAME = re.compile(rb'\s*\{\s*"(?:[^"\\]|\\.)*"\s*:')


class NotUnderstood(ValueError):
    """A stored change is JSON, but this program can't read all of it. A newer one may."""


class Codec(Protocol):
    classes: tuple[type, ...]
    """The classes that a decoded change can have."""

    def encode(self, change: object) -> tuple[bytes, Any]:
        """Returns the JSON of a new change and the result of decoding it. Raises if that differs from the change."""

    def decode(self, data: bytes, is_strict: bool) -> Any:
        """Raises `NotUnderstood`, or another `ValueError` if the data is not JSON.

        With `is_strict`, it also refuses a change of which it would lose a field or a digit.
        """


def encode_all(codec: Codec, changes: object, decoded: dict[tuple[Codec, bytes], Any]) -> list[bytes]:
    """Encodes the new changes of one entity, and adds what comes back from their JSON to `decoded`."""
    # Iterating over a single change would append its keys or its characters. An untyped change may be a tuple.
    if not isinstance(changes, list) and (codec is UNTYPED or type(changes) is not tuple):
        raise TypeError(f"the changes of an entity have to be a list, not {type(changes).__name__}")
    encoded = []
    for change in changes:
        data, decoded[codec, data] = codec.encode(change)
        encoded.append(data)
    return encoded


def codec_of(entity_type: Any) -> Codec:
    declared = _declared_change(entity_type)
    if declared is Any:
        return UNTYPED
    return _Typed(entity_type.__name__, _members(declared), entity_type.upcasts())


def _declared_change(cls: Any) -> Any:
    """Returns the argument of `Entity[...]` among the bases of a class, which may be generic themselves."""
    for base in vars(cls).get("__orig_bases__", cls.__bases__):
        origin, arguments = get_origin(base) or base, get_args(base)
        if not hasattr(origin, "__waltz_entity__"):
            continue
        if "__waltz_entity__" in vars(origin):
            found = arguments[0] if arguments else Any
        elif variables := _variables(found := _declared_change(origin)):
            bases = vars(origin).get("__orig_bases__", ())
            parameters = vars(origin).get("__parameters__") or [it for one in bases for it in _variables(one)]
            given = dict(zip(dict.fromkeys(parameters), arguments, strict=False))
            values = tuple(given.get(it, it.__default__ if it.has_default() else Any) for it in variables)
            found = values[0] if isinstance(found, TypeVar) else found[values]
        if found is not Any:
            return found
    return Any


def _variables(annotation: object) -> tuple[TypeVar, ...]:
    return (annotation,) if isinstance(annotation, TypeVar) else getattr(annotation, "__parameters__", ())


def _members(annotation: Any) -> list[Any]:
    if get_origin(annotation) is Union:
        return list(dict.fromkeys(member for part in get_args(annotation) for member in _members(part)))
    if get_origin(annotation) is Annotated:
        return _members(get_args(annotation)[0])
    return _members(annotation.__value__) if isinstance(annotation, TypeAliasType) else [annotation]


def _require_no_loss(data: bytes, again: bytes, retired: Sequence[str], reread: Callable[[bytes], bytes]) -> None:
    """Applies the rule of `client/src/entities/losses.rs`. `again` is what `reread` makes of `data`."""
    for message, probe in library.ask("change_losses", data, again, retired):
        try:
            is_lost = probe is None or reread(probe) == again
        except Exception:
            is_lost = False
        if is_lost:
            raise NotUnderstood(message)


class _MayBeLost(Exception):
    """An untyped change has a float that Python spells differently, or a repeated key."""


def _float_with_same_text(text: str) -> float:
    if repr(value := float(text)) != text:
        raise _MayBeLost
    return value


def _dict_with_all_pairs(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(members := dict(pairs)) != len(pairs):
        raise _MayBeLost
    return members


_WARY_DECODER = json.JSONDecoder(
    parse_float=_float_with_same_text,
    parse_constant=entity_format.refuse_constant,
    object_pairs_hook=_dict_with_all_pairs,
)


class _Untyped:
    """Changes are values for `json.dumps`. An equal value counts as the same, such as the string of a `StrEnum`."""

    classes: tuple[type, ...] = (dict, list, str, int, float, bool, type(None))

    def encode(self, change: object) -> tuple[bytes, Any]:
        try:
            data = entity_format.encode(change)
        except (TypeError, ValueError) as error:
            if not (found := first_key_of_another_type(change) or first_unwritable(change, entity_format.encode)):
                raise
            message = f"{found.describe('', 'the change')}. Convert it, or declare the types of the entity's changes"
            raise (TypeError if isinstance(error, TypeError) else ValueError)(message) from error
        back = entity_format.decode(data)
        if back != change and (found := first_key_of_another_type(change)):
            raise ValueError(f"{found.describe('', 'the change')}. Use strings, or declare the types of the changes")
        return data, back

    def decode(self, data: bytes, is_strict: bool) -> Any:
        if not is_strict:
            return entity_format.decode(data)
        try:
            return _WARY_DECODER.decode(data.decode())
        except _MayBeLost:
            _require_no_loss(data, self._reread(data), (), self._reread)
            return entity_format.decode(data)

    @staticmethod
    def _reread(data: bytes) -> bytes:
        return json.dumps(entity_format.decode(data)).encode()


UNTYPED = _Untyped()


class _Form(NamedTuple):
    """One stored form of a change: a current class, or the old type of an upcast."""

    name: str
    """It is empty for the untyped upcast, whose payload is the whole JSON."""
    prefix: bytes
    json: TypedJson
    retired: list[str]
    convert: Callable[[Any], Any] | None

    @staticmethod
    def of(name: str, declared: Any, convert: Callable[[Any], Any] | None) -> _Form:
        prefix = b"{%b:" % entity_format.encode(name) if name else b""
        retired = [f"{name}.{path}" if name else path for path in declaration_of(declared).retired]
        return _Form(name, prefix, TypedJson(declared), retired, convert)

    def around(self, payload: bytes) -> bytes:
        if not self.name:
            return payload
        return self.prefix[1:-1] if payload == b"{}" else self.prefix + payload + b"}"

    def payload_of(self, data: bytes) -> bytes:
        if not self.name:
            return data
        return data.rstrip()[name.end() : -1] if (name := _NAME.match(data)) else b"{}"

    def read(self, data: bytes) -> tuple[Any, bytes]:
        """Returns the decoded value, and the JSON that this program would write for it."""
        payload = self.payload_of(data)
        again = self.json.encode(value := self.json.decode(payload))
        if again != payload and (quoted := self.json.with_quoted_decimals(payload, value)) != payload:
            again = self.json.encode(value := self.json.decode(quoted))
        return value, self.around(again)


class _Typed:
    """Changes are dataclasses or pydantic models, and are stored as `{"Name":{…}}`."""

    def __init__(self, entity: str, classes: list[Any], upcasts: Sequence[Upcast[Any]]) -> None:
        for cls in classes:
            if not has_declared_fields(cls):
                raise TypeError(f"a change of {entity} has to be a dataclass or a pydantic model, not {cls!r}")
        self.classes: tuple[type, ...] = tuple(classes)
        self._entity = entity
        self._current = {cls: _Form.of(declaration_of(cls).name, cls, None) for cls in classes}
        old = [_Form.of(it.name or "", it.old, it.convert) for it in upcasts]
        self._conversions = {it.old: it.convert for it in upcasts if it.name and has_declared_fields(it.old)}
        self._by_name: dict[str, _Form] = {}
        for form in *self._current.values(), *old:
            if self._by_name.setdefault(form.name, form) is not form:
                raise TypeError(
                    f"{entity} has two changes or upcasts named `{form.name}`: give one a version with `waltz.stored`"
                    if form.name
                    else f"{entity} has two untyped upcasts: combine them"
                )
        self._by_prefix = {form.prefix: form for form in self._by_name.values() if form.name}

    def encode(self, change: object) -> tuple[bytes, Any]:
        if (form := self._current.get(type(change))) is None:
            known = ", ".join(cls.__name__ for cls in self._current)
            raise ValueError(f"{type(change).__name__} is not a change of {self._entity}, which has {known}")
        try:
            payload = form.json.encode(change)
            if found := mismatch(change, back := form.json.decode(payload)):
                raise Misfit(found)
        except Misfit as misfit:
            reason = misfit.mismatch.describe(form.name, f"`{form.name}`")
            raise ValueError(f"a change of {self._entity} can't be stored exactly: {reason}") from misfit.__cause__
        return form.around(payload), back

    def decode(self, data: bytes, is_strict: bool) -> Any:
        if form := self._by_prefix.get(data[: data.find(b":") + 1]):
            # A change that this release has written needs no further look.
            try:
                value = form.json.decode(payload := data[len(form.prefix) : -1])
                is_exact = form.json.encode(value) == payload and data.endswith(b"}")
            except Exception:
                is_exact = False
            if is_exact:
                return value if form.convert is None else self._upcast(form, value)
        form = self._form_of(entity_format.decode(data))
        value = self._read(form, data, is_strict)
        return value if form.convert is None else self._upcast(form, value)

    def _form_of(self, tree: object) -> _Form:
        name = next(iter(tree)) if isinstance(tree, dict) and len(tree) == 1 else tree
        if form := (self._by_name.get(name) if isinstance(name, str) else None) or self._by_name.get(""):
            return form
        if isinstance(name, str):
            raise NotUnderstood(f"{self._entity} has no change and no upcast named `{name[:100]}`")
        raise NotUnderstood(f"the change has no name, and {self._entity} has no untyped upcast")

    def _read(self, form: _Form, data: bytes, is_strict: bool) -> Any:
        try:
            value, again = form.read(data)
            if again == data:
                return value
            # A default such as `uuid4()` would give each instance another state.
            if found := mismatch(value, form.read(data)[0]):
                raise Misfit(found._replace(detail="differs each time that it is read: give it a constant default"))
        except Misfit as misfit:
            whole = f"`{form.name}`" if form.name else "the change, which has no known name,"
            raise NotUnderstood(misfit.mismatch.describe(form.name, whole)) from misfit.__cause__
        except Exception as error:
            raise NotUnderstood(f"decoding the change has raised {message_of(error)}") from error
        if is_strict:
            _require_no_loss(data, again, form.retired, lambda probe: form.read(probe)[1])
        return value

    def _upcast(self, form: _Form, value: Any) -> Any:
        subject = f"the upcast of `{form.name}`" if form.name else "the untyped upcast"
        convert = form.convert
        # The bound ends a cycle of upcasts.
        for _ in self._by_name:
            if convert is None:
                break
            try:
                value = convert(value)
            except Exception as error:
                raise NotUnderstood(f"{subject} has raised {message_of(error)}") from error
            if type(value) in self._current:
                return value
            convert = self._conversions.get(type(value))
        if value is None:
            raise NotUnderstood(f"{subject} does not know the change")
        raise NotUnderstood(f"{subject} has returned {type(value).__name__}, which is not a change of {self._entity}")
