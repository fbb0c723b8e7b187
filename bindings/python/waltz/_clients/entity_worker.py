"""The thread that runs the code of a client's entities for the native client."""

import contextlib
import itertools
import threading
from collections.abc import Hashable, Iterator
from typing import Any, ClassVar

from .._errors import Closed, message_of
from .._gevent import let_others_run, thread_or_greenlet
from .._native import Object
from .._support import reflection
from .entity import Entity
from .entity_call import Call
from .entity_type import EntityType


class EntityWorker:
    """Keeps the states of all entity types, and performs the tasks of `bridge/src/entities/remote.rs` on them.

    Its thread ends with the client. It has no reference to the client or to a handle, so that both can be forgotten.
    """

    running: ClassVar[dict[Hashable, EntityWorker]] = {}
    """The threads or greenlets that are performing a task, each with its worker."""

    def __init__(self, client: Object) -> None:
        self.native: Object = client.ask("entities")
        self.calls: dict[int, Call] = {}
        """The calls in flight, by number. A cancelled call is removed, although tasks for it may follow."""
        self._type_numbers = itertools.count()
        self._types: dict[int, EntityType] = {}
        self._states: dict[int, Entity] = {}
        self._failed_change = 0, False
        """The index of the change at which the task `apply` has failed, and whether that change was decoded."""
        self._step = 0
        """How far the task `all` has got."""
        self._applies_new: bool | None = None
        """During the task `apply`, whether its changes are new."""
        threading.Thread(target=self._run, name="waltz-entities", daemon=True).start()

    def open(self, type: EntityType, partitions: int, capacity: int | None) -> int:
        """Returns the number by which calls and tasks refer to the type. Each number has its own cache."""
        number = next(self._type_numbers)
        self.native.ask("open", number, type.kind, partitions, capacity, type.snapshot_version, type.code, *type.home)
        self._types[number] = type
        return number

    def close(self, type: int) -> None:
        """Frees the states of a type. The garbage collector may call this on any thread."""
        if not self.native.inherited:
            self.native.ask("close", type)

    @classmethod
    def before_decrypt(cls) -> None:
        """Tells the native library if an entity's `apply` is about to decrypt."""
        worker = cls.running.get(thread_or_greenlet())
        if worker is not None and worker._applies_new is not None:
            worker.native.ask("before_decrypt", worker._applies_new)

    @contextlib.contextmanager
    def running_call(self, call: Call) -> Iterator[None]:
        self.calls[call.number] = call
        try:
            yield
        finally:
            del self.calls[call.number]

    def _run(self) -> None:
        try:
            task = None
            while task := task or self.native.ask_in_background("next"):
                caller = thread_or_greenlet()
                self.running[caller] = self
                try:
                    task = self.native.ask("answer", self._perform(task))
                # No exception may end the thread, because decisions would wait for it.
                except BaseException as error:
                    task = self.native.ask("fail", message_of(error), *self._failed_change, self._step)
                finally:
                    del self.running[caller]
                let_others_run()
        except Closed:
            # Under gevent this is a greenlet, and so it is copied into a forked child.
            if not self.native.inherited:
                raise
        self._states.clear()

    def _perform(self, task: list[Any]) -> object:
        states, types = self._states, self._types
        match task:
            case ["decide", decision, entities]:
                if call := self.calls.get(decision):
                    # A comprehension would add a frame. A state that is too deep here has to fail the task `copy` too.
                    copies, codecs = [], []
                    for type, number in entities:
                        copies.append(types[type].copy(states[number]))
                        codecs.append(types[type].codec)
                    return call.run(copies, codecs, self.native)
            case ["all", tasks]:
                for step, one in enumerate(tasks):
                    self._step = step
                    self._perform(one)
            case ["apply", type, number, changes, decision, is_strict]:
                state = None if number is None else states[number]
                self._applies_new = decision is not None
                try:
                    self._apply(types[type], state, changes, self.calls.get(decision), is_strict)
                finally:
                    self._applies_new = None
            case ["copy", type, new, number]:
                states[new] = types[type].copy(states[number])
            case ["try_copy", type, number]:
                types[type].try_copy(states[number])
            case ["drop", numbers]:
                for number in numbers:
                    del states[number]
            case ["initial", type, new]:
                states[new] = types[type].new()
            case ["restore", type, new, snapshot]:
                states[new] = types[type].restore(snapshot)
            case ["save", type, number]:
                return types[type].save(states[number])
            case ["compare", type, number, other]:
                return types[type].difference(states[number], states[other])
            case ["fields", type, number]:
                return types[type].fields(states[number])
            case ["contents", _, number]:
                return reflection.contents(states[number])
            case ["home", type, key]:
                return types[type].type.home(key)
            case ["forget", type]:
                del types[type]
            case _:
                raise AssertionError(f"the task {task[0]} is not known")
        return None

    def _apply(
        self, type: EntityType, state: Entity | None, changes: list[bytes], call: Call | None, is_strict: bool
    ) -> None:
        """Without a state, it only decodes the changes. `call` is the call whose new changes these are."""
        codec = type.codec
        for index, data in enumerate(changes):
            was_decoded = False
            try:
                if call is None or (change := call.decoded.pop((codec, data), None)) is None:
                    change = codec.decode(data, is_strict)
                was_decoded = True
                if state is not None:
                    type.change_in_place(state, "apply", change)
            except BaseException as error:
                self._failed_change = index, was_decoded
                if call is not None:
                    call.rejection = error
                raise
