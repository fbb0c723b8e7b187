"""The three entity types and their changes. The changes stay in the log for good, and the states follow from them."""

from dataclasses import dataclass
from decimal import Decimal

import waltz

ZERO = Decimal("0.00")


@dataclass(frozen=True)
class Listed:
    seller: str
    price: Decimal
    units: int


@dataclass(frozen=True)
class Taken:
    units: int


@dataclass(frozen=True)
class Returned:
    units: int


@dataclass
class Listing(waltz.Entity[Listed | Taken | Returned]):
    kind = "listing"
    seller: str = ""
    price: Decimal = ZERO
    stock: int = 0

    def apply(self, change: Listed | Taken | Returned) -> None:
        match change:
            case Listed():
                self.seller, self.price, self.stock = change.seller, change.price, change.units
            case Taken(units):
                self.stock -= units
            case Returned(units):
                self.stock += units


@dataclass(frozen=True)
class Credited:
    amount: Decimal


@dataclass(frozen=True)
class Debited:
    amount: Decimal


@dataclass
class Wallet(waltz.Entity[Credited | Debited]):
    kind = "wallet"
    balance: Decimal = ZERO

    def apply(self, change: Credited | Debited) -> None:
        self.balance += change.amount if isinstance(change, Credited) else -change.amount


@dataclass(frozen=True)
class Placed:
    """The buyer's wallet has paid `prepaid`, and a card has to pay `due`."""

    buyer: str
    seller: str
    item: str
    units: int
    prepaid: Decimal
    due: Decimal


@dataclass(frozen=True)
class Confirmed:
    """`card` is a token of the payment provider. `address` is encrypted, so that it can be erased."""

    card: str
    address: str


@dataclass(frozen=True)
class Paid:
    pass


@dataclass(frozen=True)
class Refunded:
    pass


@dataclass(frozen=True)
class Expired:
    pass


OrderChange = Placed | Confirmed | Paid | Refunded | Expired
STATUS = {Placed: "unpaid", Confirmed: "paying", Paid: "paid", Refunded: "refunded", Expired: "expired"}


@dataclass
class Order(waltz.Entity[OrderChange]):
    kind = "order"
    status: str = "unknown"
    buyer: str = ""
    seller: str = ""
    item: str = ""
    units: int = 0
    prepaid: Decimal = ZERO
    due: Decimal = ZERO

    def apply(self, change: OrderChange) -> None:
        self.status = STATUS[type(change)]
        if isinstance(change, Placed):
            self.buyer, self.seller, self.item = change.buyer, change.seller, change.item
            self.units, self.prepaid, self.due = change.units, change.prepaid, change.due
