"""The ticket service of `examples/src/tickets/` in Python. It has no database, and shares its log with Rust and Java.

It reads the commands of `examples/src/tickets/commands.rs` from standard input. Set WALTZ_SERVER. It needs the package
`rpds-py`, and a log of four partitions.
"""

import copy
import sys
from typing import Any, NamedTuple

from rpds import HashTrieMap, HashTrieSet

import waltz


class Refusal(Exception):
    """Why an order has no ticket."""


class Ticket(NamedTuple):
    customer: str
    seat: int
    stage: str


NO_TICKET = Ticket("", 0, "")


class Show(waltz.Entity):
    kind = "show"

    def __init__(self) -> None:
        self.price = 0
        self.seats = 0
        # A seat is free if it is above `highest_taken`, or in `released`.
        self.highest_taken = 0
        self.released: HashTrieSet[int] = HashTrieSet()
        self.tickets: HashTrieMap[int, Ticket] = HashTrieMap()

    def __deepcopy__(self, memo: object) -> Show:
        # All fields are immutable, so a copy can share them.
        return copy.copy(self)

    def apply(self, change: Any) -> None:
        match change:
            case {"Announced": [seats, price]}:
                self.seats = seats
                self.price = price
            case {"Reserved": [order, customer, seat]}:
                self.highest_taken = max(self.highest_taken, seat)
                self.released = self.released.discard(seat)
                self.tickets = self.tickets.insert(order, Ticket(customer, seat, "Reserved"))
            case {"Moved": [order, stage]}:
                self.tickets = self.tickets.insert(order, self.tickets[order]._replace(stage=stage))
                if stage == "Released":
                    self.released = self.released.insert(self.tickets[order].seat)
            case _:
                raise ValueError(f"unknown change {change}")

    def snapshot(self) -> Any:
        return [self.price, self.seats, self.highest_taken, list(self.released), list(self.tickets.items())]

    def restore(self, snapshot: Any) -> None:
        self.price, self.seats, self.highest_taken, released, tickets = snapshot
        self.released = HashTrieSet(released)
        self.tickets = HashTrieMap({order: Ticket(*ticket) for order, ticket in tickets})

    def ticket(self, order: int) -> Ticket:
        return self.tickets.get(order, NO_TICKET)

    def reserve(self, order: int, customer: str) -> tuple[list[Any], None]:
        if order in self.tickets:
            return [], None
        seat = min(self.released, default=self.highest_taken + 1)
        if seat > self.seats:
            raise Refusal("sold out")
        return [{"Reserved": [order, customer, seat]}], None

    def move(self, order: int, before: str, after: str) -> tuple[list[Any], str]:
        """Moves an order on if it is at the stage `before`. The caller gets the stage that it was at."""
        stage = self.ticket(order).stage
        return [{"Moved": [order, after]}] if stage == before else [], stage


class Account(waltz.Entity):
    kind = "account"
    home = waltz.Home.constant("bank")

    def __init__(self) -> None:
        self.balance, self.is_open = 0, False
        self.payments: dict[int, str] = {}

    def apply(self, change: Any) -> None:
        match change:
            case {"Opened": balance}:
                self.balance, self.is_open = balance, True
            case {"Booked": amount}:
                self.balance += amount
            case {"Settled": [order, payment]}:
                self.payments[order] = payment
            case _:
                raise ValueError(f"unknown change {change}")

    def settle(self, order: int, stage: str, price: int) -> tuple[list[list[Any]], bool]:
        """Pays or refunds an order, once. The caller learns whether the box office has the money."""
        match stage, self.payments.get(order):
            case "Reserved", None:
                amount, payment = (price, "Paid") if self.balance >= price else (0, "Refused")
            case "Returned", "Paid":
                amount, payment = -price, "Refunded"
            case _, earlier:
                return [[], []], earlier == "Paid"
        return [[{"Booked": -amount}, {"Settled": [order, payment]}], [{"Booked": amount}]], payment == "Paid"


def finish(show: str, order: int) -> None:
    """Moves the money that an order waits for, and tells its show. Any instance can repeat this."""
    state = shows.read(show)
    customer, _, stage = state.ticket(order)
    if stage in ("Reserved", "Returned"):
        is_paid = accounts.decide_together([customer, "box office"], lambda it, _: it.settle(order, stage, state.price))
        shows.decide(show, lambda it: it.move(order, stage, "Sold" if is_paid else "Released"))


def answer(words: list[str]) -> str:
    match words:
        case ["announce", show, seats, price] if seats.isdecimal():
            return shows.decide(show, lambda it: ([] if it.price else [{"Announced": [int(seats), int(price)]}], "ok"))
        case ["open", customer, money]:
            return accounts.decide(customer, lambda it: ([] if it.is_open else [{"Opened": int(money)}], "ok"))
        case ["buy", show, order, customer] if order.isdecimal():
            shows.decide(show, lambda it: it.reserve(int(order), customer))
            finish(show, int(order))
            _, seat, stage = shows.read(show).ticket(int(order))
            return f"seat {seat}" if stage == "Sold" else "no ticket"
        case ["refund", show, order]:
            if shows.decide(show, lambda it: it.move(int(order), "Sold", "Returned")) not in ("Sold", "Returned"):
                return "no ticket"
            finish(show, int(order))
            return "ok"
        case ["balance", account]:
            return str(accounts.read(account).balance)
    raise ValueError(f"unknown command {words}")


with waltz.connect(log="tickets") as client:
    shows = client.entities(Show, 4, snapshots=1)
    accounts = client.entities(Account, 4)
    for line in sys.stdin:
        try:
            print(answer(line.rstrip("\n").split(",")), flush=True)
        except Refusal as refusal:
            print(refusal, flush=True)
        except (waltz.WaltzError, ValueError) as error:
            print(f"failed: {error!r}", flush=True)
