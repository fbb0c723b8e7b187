"""What the library does with the class of an entity: its changes, its `apply` and its snapshots."""

from .._support import reflection
from .._support.changes import UNTYPED, codec_of
from .._support.code_identity import code_identity
from .._support.entity_format import decode, encode, kind_of
from .._support.functions import finished, require_synchronous
from .._support.typed_json import TypedJson
from .entity import Entity
from .entity_states import States
from .home import Home


class EntityType(States[Entity]):
    def __init__(self, type: type[Entity], snapshots: bool | int | None = None) -> None:
        """`Client.entities` describes `snapshots`."""
        has_snapshots = snapshots is not None and snapshots is not False
        has_own_form = type.snapshot is not Entity.snapshot or type.restore is not Entity.restore
        uses_fields = has_snapshots and not has_own_form and reflection.has_declared_fields(type)
        for method in ["apply", "snapshot", "restore"] if has_snapshots and not uses_fields else ["apply"]:
            if getattr(type, method) is getattr(Entity, method):
                other_way = "" if method == "apply" or has_own_form else ", or be a dataclass or a pydantic model"
                raise TypeError(f"{type.__name__} has to implement `{method}`{other_way}")
            require_synchronous(getattr(type, method), method)
        self.kind = kind_of(type)
        self.home = _declared_home(type)
        super().__init__(type)
        self.codec = codec_of(type)
        if self.codec is not UNTYPED:
            _refuse_shared_defaults(type)
        self.snapshot_version = None if isinstance(snapshots, bool) else snapshots
        self.code = code_identity(type) if snapshots is True else None
        self._json = TypedJson(type) if uses_fields else None
        """The form of the snapshots, unless the class has `snapshot` and `restore`."""

    def change_in_place(self, state: Entity, method: str, argument: object) -> None:
        if (result := getattr(state, method)(argument)) is not None:
            finished(result, method)
            raise TypeError(f"`{method}` has to change the entity itself, and return `None`")
        self.complete(state)

    def save(self, state: Entity) -> bytes:
        return encode(self.for_snapshot(state).snapshot()) if self._json is None else self._json.encode(state)

    def restore(self, snapshot: bytes) -> Entity:
        if self._json is not None:
            return self.copy(self.complete(self._json.decode(snapshot)))
        self.change_in_place(state := self.new(), "restore", decode(snapshot))
        return state

    def difference(self, state: Entity, other: Entity) -> reflection.Difference | None:
        return reflection.difference(state, other, by_fields=self._json is not None)


def _declared_home(entity_type: type[Entity]) -> tuple[str, ...]:
    """Returns the form and the text of the home, or nothing if it is a function."""
    home: object = entity_type.home
    if not callable(home):
        raise TypeError(f"the `home` of {entity_type.__name__} has to be a `waltz.Home`, not {home!r}")
    if isinstance(home, Home):
        return home._declared
    return ("key",) if home is Entity.home else ()


def _refuse_shared_defaults(entity_type: type) -> None:
    """Only the defaults of the entity's own class are copied for each state. A library's classes may have caches."""
    package = entity_type.__module__.partition(".")[0]
    for part in reflection.classes_of_fields(entity_type):
        if reflection.has_declared_fields(part) or part.__module__.partition(".")[0] == package:
            for name in reflection.mutable_defaults(part):
                raise TypeError(
                    f"all {entity_type.__name__} entities would share `{part.__name__}.{name}`: make it a field with a "
                    "`default_factory`, or annotate it with `ClassVar` if it is a constant"
                )
