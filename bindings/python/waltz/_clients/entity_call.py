"""A decision on entities while it is in flight."""

import contextvars
import itertools
from collections.abc import Callable
from typing import Any

from .._execution.attachments import Attachments
from .._native import Object
from .._support import tracing
from .._support.changes import Codec, encode_all
from .._support.entity_format import encode
from .._support.functions import finished
from .entity import Entity

_numbers = itertools.count()

type Proposal = tuple[list[list[bytes]], str | None, bool]
"""The changes of each entity, the answer to store, and whether a condition still waits."""


class Call:
    """A decision function, and the result of its latest run."""

    __slots__ = (
        "_attaches", "_context", "_decide", "_error", "_is_single", "_value", "decoded", "number", "rejection",
        "stores_answer",
    )  # fmt: skip

    def __init__(self, decide: Callable[..., object], is_single: bool, attaches: bool, stores_answer: bool) -> None:
        """The function returns one list of changes if `is_single`, and gets `Attachments` if `attaches`."""
        self.number = next(_numbers)
        self.stores_answer = stores_answer
        self.rejection: BaseException | None = None
        """What the entity's code has raised when the changes of the latest run were tried out."""
        self.decoded: dict[tuple[Codec, bytes], Any] = {}
        """What the changes of the latest run have been decoded to. The task `apply` takes each value at most once."""
        self._decide = decide
        self._is_single = is_single
        self._attaches = attaches
        self._context = contextvars.copy_context()
        self._value: Any = None
        self._error: BaseException | None = None

    def run(self, states: list[Entity], codecs: list[Codec], native: Object) -> Proposal | None:
        """Returns `None` if the function has failed."""
        self.rejection = self._error = None
        decoded = self.decoded
        decoded.clear()
        attachments = Attachments(native) if self._attaches else None
        try:
            arguments = states if attachments is None else [*states, attachments]
            result = self._context.run(self._decide if tracing.active is None else self._decide_in_span, *arguments)
            if not (isinstance(result, tuple) and len(result) == 2):
                finished(result, "decide")
                raise TypeError("`decide` has to return a tuple of its changes and a value for the caller")
            changes, self._value = result
            if self._is_single:
                encoded = [encode_all(codecs[0], changes, decoded)]
            elif len(changes) == len(states):
                encoded = [encode_all(codec, its, decoded) for codec, its in zip(codecs, changes, strict=True)]
            else:
                raise TypeError(f"`decide` has to return {len(states)} lists of changes, one for each entity")
            answer = _stored_answer(self._value) if self.stores_answer else None
            if attachments is not None:
                attachments._finish()
            return encoded, answer, False
        except BaseException as error:
            self._error = error
            return None
        finally:
            if attachments is not None:
                attachments._has_ended = True

    def _decide_in_span(self, *arguments: object) -> object:
        with tracing.deciding():
            return self._decide(*arguments)

    def add_cause(self, refusal: ValueError) -> None:
        if self.rejection is not None:
            refusal.__cause__ = self.rejection

    def result(self) -> Any:
        if self._error is not None:
            raise self._error
        return self._value


class Condition(Call):
    """The condition of `wait_until`. Its result is the state that it has seen last."""

    __slots__ = ()

    def __init__(self, condition: Callable[[Any], object]) -> None:
        super().__init__(condition, True, False, False)

    def run(self, states: list[Entity], codecs: list[Codec], native: Object) -> Proposal | None:
        self._value, self._error = states[0], None
        try:
            finished(is_met := self._context.run(self._decide, self._value), "condition")
            return [], None, not is_met
        except BaseException as error:
            self._error = error
            return None


def _stored_answer(value: object) -> str:
    try:
        return encode(value).decode()
    except TypeError as error:
        raise TypeError(f"with `store_answer`, the value of `decide` has to be plain JSON: {error}") from error
