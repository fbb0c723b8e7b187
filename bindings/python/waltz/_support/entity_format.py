"""The kind of an entity type, and the JSON of untyped changes, snapshots and answers."""

import json
from typing import Any, NoReturn


def kind_of(entity_type: type) -> str:
    """Pydantic and classes with slots keep an annotated `kind` out of the class, so only an instance shows it."""
    kind = getattr(entity_type, "kind", None)
    if not isinstance(kind, str):
        kind = getattr(entity_type(), "kind", None)
    if not isinstance(kind, str):
        name = entity_type.__name__
        raise ValueError(f'the `kind` of {name} has to be a string, not {kind!r}. Add `kind = "{name.lower()}"` to it')
    return kind


def encode(value: object) -> bytes:
    return _ENCODER.encode(value).encode()


def decode(data: bytes) -> Any:
    return _DECODER.decode(data.decode())


def refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")


# With options, `json.dumps` and `json.loads` would create these anew for each change.
_ENCODER = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":"))
_DECODER = json.JSONDecoder(parse_constant=refuse_constant)
