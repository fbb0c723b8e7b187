"""The base class of entities."""

from collections.abc import Sequence
from types import GenericAlias
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar

from .._support.evolution import Upcast

# `class Entity[C]` would make `Generic` a base at run time.
C = TypeVar("C", default=Any)

if TYPE_CHECKING:

    class _OfChanges[C]: ...

else:

    class _OfChanges:
        """Pydantic warns about a model that has `Generic` before `BaseModel` among its bases."""

        __class_getitem__ = classmethod(GenericAlias)


class Entity(_OfChanges[C]):
    """An event-sourced aggregate, such as an account. Its state is a new instance with all of its changes applied.

    A subclass sets `kind`, implements `apply`, and can be created without arguments. It may also be a dataclass, an
    attrs class or a pydantic model. Each decision gets its own `copy.deepcopy` of the state, so a large entity should
    implement `__deepcopy__`.

    `class Order(Entity[Placed | Paid])` declares the changes, which are dataclasses or pydantic models. That needs
    pydantic. Without a declaration, changes are values for `json.dumps`.

    A mutable value in the body of the class, such as `items: list[str] = []`, is a default of which each entity gets
    its own copy. A constant is not copied: name it in upper case, or annotate it with `ClassVar` or `Final`.
    """

    __waltz_entity__ = True

    kind: ClassVar[str]
    """The name of this entity type in the log. The entity with the key `7` has the lock `kind=7`."""

    def apply(self, change: C) -> None:
        """Applies one change, as it is read from the log. It must be deterministic, and raise for an unknown change."""
        raise NotImplementedError

    @staticmethod
    def upcasts() -> Sequence[Upcast[C]]:
        """Returns the `upcast` of each stored form that is not a declared change, and at most one `upcast_untyped`."""
        return ()

    @staticmethod
    def home(key: str) -> str:
        """Returns the part of a key that selects the partition. Entities of one decision need the same partition.

        Declare another one with `home = Home.before("/")` or `home = Home.constant("bank")`. The log can't record a
        method of your own, so each new entity then costs a search of the type's partitions and one more append.
        """
        return key

    def snapshot(self) -> Any:
        """Returns the state as a value for `json.dumps`. A dataclass or a pydantic model has snapshots without it."""
        raise NotImplementedError

    def restore(self, snapshot: Any) -> None:
        """Sets a new instance to a `snapshot`, as `json.loads` returns it: the keys of its dictionaries are strings.

        A snapshot is written only if this leads to the same state again. The class's own `__eq__` decides that, if it
        has one.
        """
        raise NotImplementedError
