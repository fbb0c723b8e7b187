"""The base class of entities, and the thread that runs an entity type's code for the native client."""

import contextvars
from collections.abc import Callable, Hashable
from typing import Any, ClassVar

from .._errors import Closed, failure_of
from .._execution.attachments import Attachments
from .._gevent import let_others_run, thread_or_greenlet
from .._native import Object
from .._support import reflection
from .._support.entity_format import decode, encode, encode_changes
from .._support.functions import finished
from .._support.tracing import deciding
from .entity_states import States


class Entity:
    """An event-sourced aggregate, such as an account. Its state is a new instance with all of its changes applied.

    A subclass sets `kind`, implements `apply`, and can be created without arguments. It may also be a dataclass, an
    attrs class or a pydantic model. Each decision gets its own `copy.deepcopy` of the state, so a large entity should
    implement `__deepcopy__`.

    A mutable value in the body of the class, such as `items: list[str] = []`, is a default of which each entity gets
    its own copy. A constant is not copied: name it in upper case, or annotate it with `ClassVar` or `Final`.
    """

    kind: ClassVar[str]
    """The name of this entity type in the log. The entity with the key `7` has the lock `kind=7`."""

    def apply(self, change: Any) -> None:
        """Applies one change, as `json.loads` returns it. It must be deterministic, and raise for an unknown change."""
        raise NotImplementedError

    @staticmethod
    def home(key: str) -> str:
        """Returns the part of a key that selects the partition. Entities of one decision need the same partition."""
        return key

    def snapshot(self) -> Any:
        """Returns the state as a value for `json.dumps`. Only needed if snapshots are enabled."""
        raise NotImplementedError

    def restore(self, snapshot: Any) -> None:
        """Sets a new instance to a `snapshot`, as `json.loads` returns it: the keys of its dictionaries are strings.

        A snapshot is written only if this leads to the same state again. The class's own `__eq__` decides that, if it
        has one.
        """
        raise NotImplementedError


class Call:
    """A decision function, and the result of its latest run."""

    def __init__(self, decide: Callable[..., object], is_single: bool, attaches: bool = False) -> None:
        self._decide = decide
        self._is_single = is_single
        self._attaches = attaches
        self._context = contextvars.copy_context()
        self._value: Any = None
        self._error: BaseException | None = None

    def _execute(self, *arguments: object) -> object:
        with deciding():
            return self._decide(*arguments)

    def run(self, states: list[Entity], native: Object) -> list[list[bytes]] | None:
        attachments = Attachments(native) if self._attaches else None
        try:
            arguments = states if attachments is None else [*states, attachments]
            result = self._context.run(self._execute, *arguments)
            if not (isinstance(result, tuple) and len(result) == 2):
                finished(result, "decide")
                raise TypeError("`decide` has to return a tuple of its changes and a value for the caller")
            lists = [result[0]] if self._is_single else result[0]
            if len(lists) != len(states):
                raise TypeError(f"`decide` has to return {len(states)} lists of changes, one for each key")
            self._value = result[1]
            self._error = None
            encoded = [encode_changes(changes) for changes in lists]
            if attachments is not None:
                attachments._finish()
            return encoded
        except BaseException as error:
            self._error = error
            return None
        finally:
            if attachments is not None:
                attachments._has_ended = True

    def result(self) -> Any:
        if self._error is not None:
            raise self._error
        return self._value


class Worker:
    """Keeps the states of one `Entities`, and performs the tasks of `bridge/src/entities/remote.rs` on them."""

    running: ClassVar[set[Hashable]] = set()
    """The threads or greenlets that are performing a task."""

    def __init__(self, native: Object, type: type[Entity]) -> None:
        self._native = native
        self._type = type
        self._states: dict[int, Entity] = {}
        self._factory = States(type)
        self._applied = 0
        self.calls: dict[int, Call] = {}

    def run(self) -> None:
        try:
            task = None
            while task := task or self._native.ask_in_background("next"):
                self.running.add(caller := thread_or_greenlet())
                try:
                    task = self._native.ask("answer", self._perform(task))
                # No exception may end the thread, because decisions would wait for it.
                except BaseException as error:
                    task = self._native.ask("fail", failure_of(error)[1], self._applied)
                finally:
                    self.running.discard(caller)
                let_others_run()
        except Closed:
            # Under gevent this is a greenlet, and so it is copied into a forked child.
            if not self._native.inherited:
                raise
        self._states.clear()

    def _perform(self, task: list[Any]) -> object:
        states = self._states
        match task:
            case ["decide", call, numbers]:
                # A cancelled call is no longer in the table.
                if call := self.calls.get(call):
                    return call.run([self._factory.copy(states[number]) for number in numbers], self._native)
            case ["apply", number, changes]:
                for index, data in enumerate(changes):
                    self._applied = index
                    change = decode(data)
                    if number is not None:
                        self._change_in_place(states[number], "apply", change)
            case ["copy", new, number]:
                states[new] = self._factory.copy(states[number])
            case ["drop", numbers]:
                for number in numbers:
                    del states[number]
            case ["initial", new]:
                states[new] = self._factory.new()
            case ["restore", new, snapshot]:
                self._change_in_place(state := self._factory.new(), "restore", decode(snapshot))
                states[new] = state
            case ["save", number]:
                return encode(self._factory.for_snapshot(states[number]).snapshot())
            case ["compare", number, other]:
                return reflection.difference(states[number], states[other])
            case ["fields", number]:
                return self._factory.fields(states[number])
            case ["contents", number]:
                return reflection.contents(states[number])
            case ["home", key]:
                return self._type.home(key)
        return None

    def _change_in_place(self, state: Entity, method: str, argument: object) -> None:
        if finished(getattr(state, method)(argument), method) is not None:
            raise TypeError(f"`{method}` has to change the entity itself, and return `None`")
        self._factory.complete(state)
