"""No release moves an entity to another partition unnoticed."""

from dataclasses import dataclass
from typing import ClassVar

import pydantic
import pytest

import waltz

SEATS = [f"{show}/{number}" for show in ("tosca", "aida", "salome") for number in (1, 2, 3)]


@dataclass
class Seat(waltz.Entity):
    kind = "seat"
    home = waltz.Home.before("/")
    is_sold: bool = False

    def apply(self, change):
        self.is_sold = change


# All releases agree on the home of the first seat.
class Moved(Seat):
    home = waltz.Home.constant("tosca")


class Computed(Seat):
    @staticmethod
    def home(key):
        return key.split("/")[0]


class ComputedAndMoved(Seat):
    @staticmethod
    def home(key):
        return "tosca"


def sell_all(client, release):
    """Returns how many seats were sold, and the refusals."""
    seats, sold, refusals = client.entities(release, 4), 0, []
    for key in SEATS:
        try:
            sold += seats.decide(key, lambda seat: ([], 0) if seat.is_sold else ([True], 1))
        except waltz.Refused as error:
            refusals.append(str(error))
    return sold, refusals


@pytest.mark.parametrize(
    ("first", "second", "refused", "text"),
    [
        (Seat, Moved, 9, 'their home as the part before "/", not as the constant "tosca"'),
        (Seat, ComputedAndMoved, 6, 'their home as the part before "/"'),
        (Computed, ComputedAndMoved, 6, "there changes it"),
        (Computed, Moved, 6, "there changes it"),
        (Seat, Computed, 0, ""),
        (Computed, Seat, 0, ""),
    ],
)
def test_a_release_with_another_home_sells_no_seat_again(client, first, second, refused, text):
    assert sell_all(client, first) == (9, [])
    sold, refusals = sell_all(client, second)
    assert (sold, len(refusals)) == (0, refused)
    assert all(text in refusal for refusal in refusals), refusals


def test_the_log_records_the_default_home_and_that_of_a_pydantic_model(client):
    class Plain(waltz.Entity):
        kind = "plain"

        def apply(self, change): ...

    class Model(waltz.Entity, pydantic.BaseModel):
        kind: ClassVar[str] = "model"
        home = waltz.Home.constant("bank")

        def apply(self, change): ...

    for type in Plain, Model:
        client.entities(type, 1).decide("a", lambda _: ([1], None))
    layouts = client.history(0, waltz.Match(["waltz-layout"])).transactions
    assert [layout.labels["homes"] for layout in layouts] == ["key", "constant:bank"]


def test_a_mistaken_home_is_refused_at_once(client):
    with pytest.raises(ValueError, match="can't be empty"):
        waltz.Home.before("")
    with pytest.raises(TypeError, match="needs a string"):
        waltz.Home.constant(7)
    with pytest.raises(TypeError, match=r"has to be a `waltz\.Home`"):
        client.entities(type("Text", (Seat,), {"home": "bank"}), 4)
