"""Entities may keep large states in persistent collections, which their copies share."""

import copy
import functools
from dataclasses import dataclass
from typing import Any, NamedTuple

import pytest
import rpds

import waltz

# A change of this length is followed by a snapshot.
PADDING = "x" * 300_000


class TupleTicket(NamedTuple):
    stage: str


class PlainTicket:
    def __init__(self, stage: str) -> None:
        self.stage = stage


@dataclass(frozen=True)
class FrozenTicket:
    stage: Any

    @functools.cached_property
    def text(self) -> str:
        return f"it is {self.stage}"


class TicketHashedBySeat(PlainTicket):
    seat = 1

    def __eq__(self, other: Any) -> bool:
        return bool(self.seat == other.seat)

    def __hash__(self) -> int:
        return self.seat


class Sharing(waltz.Entity):
    kind = "show"

    def __deepcopy__(self, memo: object) -> Sharing:
        return copy.copy(self)


def show_of(ticket: Any, restored_ticket: Any) -> type[Any]:
    class Show(Sharing):
        def __init__(self) -> None:
            self.taken: rpds.HashTrieSet[int] = rpds.HashTrieSet()
            self.tickets: rpds.HashTrieMap[int, Any] = rpds.HashTrieMap()

        def apply(self, change: Any) -> None:
            # This fills a cache in a shared value.
            getattr(self.tickets.get(change["seat"]), "text", None)
            self.taken = self.taken.insert(change["seat"])
            self.tickets = self.tickets.insert(change["seat"], ticket(change["stage"]))

        def snapshot(self) -> Any:
            return [[seat, it.stage] for seat, it in self.tickets.items()]

        def restore(self, snapshot: Any) -> None:
            self.tickets = rpds.HashTrieMap({seat: restored_ticket(stage) for seat, stage in snapshot})
            self.taken = rpds.HashTrieSet(self.tickets)

    return Show


def sell(shows: waltz.Entities[Any], seat: int, padding: str = "") -> None:
    shows.decide("may", lambda _: ([{"seat": seat, "stage": "reserved"}], None))
    shows.decide("may", lambda _: ([{"seat": seat, "stage": "sold", "padding": padding}], None))


def has_snapshot(client: waltz.Client) -> bool:
    client.flush()
    return bool(client.history(0, waltz.Match(["waltz-snapshot"])).transactions)


@pytest.mark.parametrize("ticket", [TupleTicket, PlainTicket, FrozenTicket])
def test_the_checks_and_snapshots_accept_persistent_collections(cluster, ticket) -> None:
    show = show_of(ticket, ticket)
    with waltz.connect(cluster, checks=True) as client:
        shows = client.entities(show, 1, snapshots=1)
        for seat in range(9):
            sell(shows, seat)
        sell(shows, 9, PADDING)
        assert has_snapshot(client)
        tickets = client.entities(show, 1, snapshots=1).read("may").tickets
        assert {seat: it.stage for seat, it in tickets.items()} == dict.fromkeys(range(10), "sold")


def test_a_snapshot_has_to_restore_the_types_inside_a_persistent_collection(client) -> None:
    show = show_of(TupleTicket, lambda stage: (stage,))
    sell(client.entities(show, 1, snapshots=1), 1, PADDING)
    assert not has_snapshot(client)


@pytest.mark.parametrize(
    ("ticket", "wrap", "unwrap"),
    [
        (PlainTicket, lambda it: rpds.HashTrieMap({1: it}), lambda tickets: tickets[1]),
        (TicketHashedBySeat, lambda it: rpds.HashTrieMap({1: it}), lambda tickets: tickets[1]),
        (PlainTicket, lambda it: rpds.HashTrieMap({1: [it]}), lambda tickets: tickets[1][0]),
        (PlainTicket, lambda it: rpds.HashTrieMap({1: FrozenTicket(it)}), lambda tickets: tickets[1].stage),
        (PlainTicket, lambda it: rpds.HashTrieSet([it]), lambda tickets: next(iter(tickets))),
        (PlainTicket, lambda it: rpds.List([[it]]), lambda tickets: tickets.first[0]),
    ],
    ids=["map", "own hash", "list in map", "frozen dataclass in map", "set", "persistent list"],
)
def test_the_checks_find_that_apply_modifies_a_shared_value(cluster, ticket, wrap, unwrap) -> None:
    class Show(Sharing):
        tickets: Any = None

        def apply(self, change: Any) -> None:
            self.tickets = self.tickets or wrap(ticket(""))
            unwrap(self.tickets).stage = change["stage"]

    client = waltz.connect(cluster, checks=True)
    sell(client.entities(Show, 1), 1)
    with pytest.raises(AssertionError, match="changed its original: they share the field `tickets`"):
        client.close()


def test_the_checks_find_that_a_reader_modifies_a_shared_value(cluster) -> None:
    client = waltz.connect(cluster, checks=True)
    shows = client.entities(show_of(PlainTicket, PlainTicket), 1)
    sell(shows, 1)
    shows.read("may").tickets[1].stage = "free"
    with pytest.raises(AssertionError, match=r"the cached state differs .* the field `tickets.stage`"):
        client.close()
